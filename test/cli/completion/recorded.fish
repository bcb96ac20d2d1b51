# raft-node completion for fish: raft-node completion fish | source
function __raft_node_at --description 'whether this command has been typed, and none of its own'
  set -l path
  for word in (commandline -opc)[2..-1]
    set -l longer (string trim -- "$path $word")
    contains -- "$longer" 'member' 'member add'; and set path $longer
  end
  test "$path" = "$argv[1]"
end
complete -c raft-node -n "__raft_node_at ''" -f -a member -d 'change members'
complete -c raft-node -n "__raft_node_at ''" -l quiet -d 'say nothing'
complete -c raft-node -n "__raft_node_at ''" -l help -d 'print help'
complete -c raft-node -n "__raft_node_at 'member'" -f -a add -d 'Add a node'
complete -c raft-node -n "__raft_node_at 'member'" -l help -d 'print help'
complete -c raft-node -n "__raft_node_at 'member add'" -l id -x -d 'of the node'
complete -c raft-node -n "__raft_node_at 'member add'" -l data -r -d 'its data'
complete -c raft-node -n "__raft_node_at 'member add'" -l role -x -a 'voter learner' -d 'its role'
complete -c raft-node -n "__raft_node_at 'member add'" -l help -d 'print help'
