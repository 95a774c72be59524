# Completes the commands of `lockstep ctl` and their arguments in bash, as the monitor that it talks to has them.
_lockstep_ctl() {
  local typed=${COMP_LINE:0:COMP_POINT} words last='' command='' monitor=() item choices i
  read -ra words <<<"$typed"
  # What the package brings completes the other commands.
  [ "${words[1]}" = ctl ] || { ! declare -F _complete_lockstep >/dev/null || _complete_lockstep; return 0; }
  [[ $typed == *[[:space:]] ]] || { last=${words[-1]} && unset 'words[-1]'; }
  for ((i = 2; i < ${#words[@]}; i++)); do
    case ${words[i]} in
      --monitor) monitor=(--monitor "${words[++i]}") ;;
      --monitor=*) monitor=("${words[i]}") ;;
      -*) ;;
      *) command=${command:-${words[i]}} ;;
    esac
  done
  # A monitor is asked once. It lists a command a line: NAME ARGUMENT=TYPE [ARGUMENT=TYPE]
  if [ "$_lockstep_asked" != "${monitor[*]} $LOCKSTEP_MONITOR" ]; then
    _lockstep_commands=$("${words[0]}" ctl "${monitor[@]}" 2>/dev/null </dev/null) || return 0
    _lockstep_asked="${monitor[*]} $LOCKSTEP_MONITOR"
  fi
  choices=()
  while read -ra words; do
    if [ -z "$command" ]; then
      choices+=("${words[0]}")
    elif [ "${words[0]}" = "$command" ]; then
      compopt -o nospace 2>/dev/null
      for item in "${words[@]:1}"; do
        item=${item#[} item=${item%]}
        if [[ $last != *=* ]]; then
          [ "$item" = ... ] || choices+=("${item%%=*}=")
        elif [ "${item%%=*}" = "${last%%=*}" ]; then
          case ${item#*=} in
            bool) choices=(on off) ;;
            *'|'*) IFS='|' read -ra choices <<<"${item#*=}" ;;
          esac
        fi
      done
    fi
  done <<<"$_lockstep_commands"
  # For bash a word begins behind the equals sign.
  [[ $last != *=* ]] || last=${last#*=}
  mapfile -t COMPREPLY < <(compgen -W "${choices[*]}" -- "$last")
}
complete -F _lockstep_ctl lockstep
