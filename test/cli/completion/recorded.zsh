#compdef raft-node
# raft-node completion for zsh: source <(raft-node completion zsh)
_raft_node() {
  local at_path="" word previous="${words[CURRENT-1]}"
  local -a names flags
  for word in "${(@)words[2,CURRENT-1]}"; do
    case "$at_path $word" in
      " member"|"member add") at_path="${at_path:+$at_path }$word" ;;
    esac
  done
  case "$at_path $previous" in
    "member add --id") _message value; return ;;
    "member add --data") _files; return ;;
    "member add --role") compadd -- voter learner; return ;;
  esac
  case "$at_path" in
    "") names=('member:change members'); flags=('--quiet:say nothing' '--help:print help') ;;
    "member") names=('add:Add a node'); flags=('--help:print help') ;;
    "member add") names=(); flags=('--id:of the node' '--data:its data' '--role:its role' '--help:print help') ;;
  esac
  if [[ "${words[CURRENT]}" == -* ]]; then _describe option flags
  elif (( ${#names} )); then _describe command names
  else _files; fi
}
compdef _raft_node raft-node
