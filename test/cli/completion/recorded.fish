# placement-center completion for fish: placement-center completion fish | source
function __placement_center_at --description 'whether this command has been typed, and none of its own'
  set -l path
  for word in (commandline -opc)[2..-1]
    set -l longer (string trim -- "$path $word")
    contains -- "$longer" 'member' 'member add'; and set path $longer
  end
  test "$path" = "$argv[1]"
end
complete -c placement-center -n "__placement_center_at ''" -f -a member -d 'change members'
complete -c placement-center -n "__placement_center_at ''" -l quiet -d 'say nothing'
complete -c placement-center -n "__placement_center_at ''" -l help -d 'print help'
complete -c placement-center -n "__placement_center_at 'member'" -f -a add -d 'Add a node'
complete -c placement-center -n "__placement_center_at 'member'" -l help -d 'print help'
complete -c placement-center -n "__placement_center_at 'member add'" -l id -x -d 'of the node'
complete -c placement-center -n "__placement_center_at 'member add'" -l data -r -d 'its data'
complete -c placement-center -n "__placement_center_at 'member add'" -l role -x -a 'voter learner' -d 'its role'
complete -c placement-center -n "__placement_center_at 'member add'" -l help -d 'print help'
