# The requests of guest-helper that only a service of 0.2.0-beta5 or earlier makes. Such a service keeps running after an upgrade of
# the package, until it is restarted. Their behaviour is frozen; later services make these decisions themselves.

# Folds the details of the state that it reads into its reason.
fold_state() {
  local state details daemons
  IFS=$'\t' read -r state details daemons
  case $state:$details in
    'paused (I/O error):'*'no space'*) state='paused (no space)' ;;
    'paused (user):gate') state='paused (I/O error)' ;;
    *libvirtd* | *virtqemud*) ;;
    *'terminating on signal'*) [[ $details =~ from\ pid\ ([0-9]+) && " $daemons " == *" ${BASH_REMATCH[1]} "* ]] || state='shut off (signal)' ;;
  esac
  echo "$state"
}

legacy_state() { detailed_state | fold_state; }
state() { domstate | fold_state; }

missing() {
  local kind name networks
  networks=$(run net-list --name) || return
  while read -r kind name; do
    case $kind in
      file | directory) timeout 5 test -e "$name" ;;
      network | interface | program | pool | nwfilter | secret) resource "$kind" "$name" >/dev/null ;;
    esac || echo "$kind $name"
  done
}

dry-run() {
  local name known other error text
  IFS= read -r name && text=$(head -c 1M) && known=$(run list --all --uuid --name) || return
  while read -r other known; do
    [[ $known != "$name" || $other == "$uuid" ]] || { echo "another domain has its name; rename or undefine that one"; return; }
  done <<<"$known"
  error=$(validate <<<"$text") || return
  [[ -z $error || $error == error:* && ! $error =~ "connect to the hypervisor"|"Disconnected from"|"End of file"|"Cannot recv"|"Cannot write data" ]] || die "$error"
  sed 's/^error: //; /^$/d' <<<"$error" | paste -sd ' '
}

discard() {
  local listed tpm=--keep-tpm
  listed=$(run list --uuid) || return
  [[ $listed != *"$uuid"* ]] || run destroy "$uuid" || return
  listed=$(run list --all --with-managed-save --uuid) || return
  [[ $listed != *"$uuid"* ]] || run managedsave-remove "$uuid" || return
  # For missing metadata, virsh 11.3 prints nothing and succeeds.
  [ -z "$(run metadata --config "$uuid" urn:lockstep:tpm 2>/dev/null)" ] || tpm=--tpm
  undefine <<<"$tpm" >/dev/null
}

disk() {
  read -r volume size
  [[ $volume =~ ^[A-Za-z0-9._-]+$ ]] || die "the volume's name is invalid"
  run dumpxml --xpath "/domain/devices/disk[source[@protocol='nbd'][@name='$volume']]" "$uuid"
}

resize() {
  local request xml
  read -r request
  xml=$(disk <<<"$request") || return
  [[ $xml =~ index=.([0-9]+).*\<target\ dev=.([a-z]+) ]] || die "the domain has no such disk"
  local index=${BASH_REMATCH[1]} change="${BASH_REMATCH[2]} ${request#* }"
  blockresize <<<"$change" 2>/dev/null || { touch-disk <<<"$index" && blockresize <<<"$change"; }
}
