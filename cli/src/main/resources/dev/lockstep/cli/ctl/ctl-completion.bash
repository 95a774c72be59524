# Bash completion for lockstep. The commands and arguments of `lockstep ctl` come from the monitor's schema.
# A word without other completions is completed as a file name.
_lockstep() {
  _lockstep_ctl
  [ -n "${COMPREPLY[*]}" ] || { COMPREPLY=(); compopt -o default +o nospace; }
}
_lockstep_ctl() {
  local typed=${COMP_LINE:0:COMP_POINT} words last='' command='' monitor=() item choices i
  read -ra words <<<"$typed"
  # The other commands are completed by the script of `lockstep generate-completion`, if it is loaded.
  [ "${words[1]}" = ctl ] || { ! declare -F _complete_lockstep >/dev/null || _complete_lockstep; return 0; }
  [[ $typed == *[[:space:]] ]] || { last=${words[-1]} && unset 'words[-1]'; }
  case ${words[-1]} in --config | --monitor | --pair | --tls-* | --count | -n) return 0 ;; esac
  [[ $last != -* ]] || { ! declare -F _complete_lockstep >/dev/null || _complete_lockstep; return 0; }
  for ((i = 2; i < ${#words[@]}; i++)); do
    case ${words[i]} in
      --monitor=* | --config=* | --pair=* | --tls-*=*) monitor+=("${words[i]}") ;;
      --monitor | --config | --pair | --tls-*) monitor+=("${words[i]}" "${words[i + 1]}") && ((++i)) ;;
      -*) ;;
      *) command=${command:-${words[i]}} ;;
    esac
  done
  # Each monitor is queried once. It lists one command per line: NAME ARGUMENT=TYPE [ARGUMENT=TYPE]
  if [ "$_lockstep_asked" != "${monitor[*]} $LOCKSTEP_MONITOR" ]; then
    _lockstep_commands=$("${words[0]}" ctl "${monitor[@]}" 2>/dev/null </dev/null) || return 0
    _lockstep_asked="${monitor[*]} $LOCKSTEP_MONITOR"
  fi
  choices=()
  [ -n "$command" ] || choices=(events job)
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
  # Bash starts a new word after an equals sign.
  [[ $last != *=* ]] || last=${last#*=}
  mapfile -t COMPREPLY < <(compgen -W "${choices[*]}" -- "$last")
}
complete -F _lockstep lockstep
