# raft-node completion for bash: source <(raft-node completion bash)
_raft_node() {
  local current="${COMP_WORDS[COMP_CWORD]}" previous="${COMP_WORDS[COMP_CWORD-1]}" path="" at
  for ((at = 1; at < COMP_CWORD; at++)); do
    case "$path ${COMP_WORDS[at]}" in
      " member"|"member add") path="${path:+$path }${COMP_WORDS[at]}" ;;
    esac
  done
  COMPREPLY=()
  case "$path $previous" in
    "member add --id") return ;;
    "member add --data") return ;;
    "member add --role") COMPREPLY=($(compgen -W "voter learner" -- "$current")); return ;;
  esac
  case "$path" in
    "") COMPREPLY=($(compgen -W "member --quiet --help" -- "$current")) ;;
    "member") COMPREPLY=($(compgen -W "add --help" -- "$current")) ;;
    "member add") COMPREPLY=($(compgen -W "--id --data --role --help" -- "$current")) ;;
  esac
}
complete -o default -F _raft_node raft-node
