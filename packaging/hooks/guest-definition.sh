# The requests of guest-helper for a domain's definition. guest-hook reads this file too.
#
# A revision is the checksum of libvirt's file of a definition. UUID.stored has the last revision that the cluster has stored.
records=/var/lib/lockstep-guests

definition_file() { grep -lsxF "  <uuid>$uuid</uuid>" /etc/libvirt/qemu/*.xml | head -n 1; }
revision() { sha256sum 2>/dev/null <"$(definition_file)" | cut -c -64; }
stored_revision() { cat "$records/$uuid.stored" 2>/dev/null; }

# Durably replaces a file, whose mode is $2, with the input.
write_file() { mkdir -p "${1%/*}" && install -m "$2" /dev/stdin "$1.$$" && sync "$1.$$" && mv -f "$1.$$" "$1" && sync "${1%/*}"; }

# libvirt does not sync its directory. A power failure could bring an older definition back, which would then replace the stored one.
mark-stored() { sync /etc/libvirt/qemu && head -n 1 | write_file "$records/$uuid.stored" 600; }

keep_definition() {
  local xml
  xml=$(run dumpxml --inactive --security-info --migratable "$uuid") && write_file "$records/$uuid.$(revision | cut -c -8).xml" 600 <<<"$xml"
}

define() {
  xml=$(mktemp) || return
  trap 'rm -f "$xml"' EXIT
  head -c 1M >"$xml" && run define "$xml" && run autostart --disable "$uuid"
}

inspect() {
  local persistent saved snapshots=. revision
  # This comes first, so that the XML is at least as new.
  revision=$(revision)
  persistent=$(run list --all --persistent --uuid) && saved=$(run list --all --with-managed-save --uuid) || return
  [[ $(run list --all --with-snapshot --uuid) != *"$uuid"* ]] || snapshots=snapshots
  printf '%s\f' "$snapshots" "$(grep -F "$uuid" <<<"$saved")"
  if [[ $persistent == *"$uuid"* ]]; then
    run dumpxml --inactive --security-info --migratable "$uuid" && printf '\f' && run dumpxml "$uuid" || return
  else
    printf '\f'
  fi
  printf '\f.%s.%s' "$revision" "$(stored_revision)"
}

# Copies its input, and adds a "!" whenever a file is renamed in one of the directories, which is how libvirt stores XML.
# 1026 is F_NOTIFY, and the flags are DN_RENAME and DN_MULTISHOT.
add_renames() {
  exec perl -e '
    $SIG{IO} = sub { syswrite STDOUT, "!" };
    open $watch{$_}, "<", $_ and fcntl $watch{$_}, 1026, 0x80000010 for @ARGV;
    while (1) { $read = sysread STDIN, $byte, 1; $read ? syswrite STDOUT, $byte : defined $read || !$!{EINTR} ? exit : next }' "$@"
}

# libvirt has no event for some changes, so this compares modification times, without starting a process: after each input,
# and 20 times a second.
follow() {
  local name index input= kinds=(definition definition firmware firmware firmware definition) files changed=" definition firmware"
  IFS= read -r name && stamps=$(mktemp -d) || return
  trap 'rm -rf "$stamps"' EXIT
  files=("/etc/libvirt/qemu/$name.xml" "/run/libvirt/qemu/$name.xml" "$(tpm_file 2.0)" "$(tpm_file 1.2)" "" "/var/lib/libvirt/qemu/snapshot/$name")
  exec < <(add_renames /etc/libvirt/qemu /run/libvirt/qemu)
  while :; do
    for index in "${!files[@]}"; do
      [[ $index != [23] || ! -e $gates/$uuid ]] || continue
      [[ ${files[index]} -nt $stamps/$index || ${files[index]} -ot $stamps/$index ]] || continue
      touch -r "${files[index]}" "$stamps/$index" 2>/dev/null || rm -f "$stamps/$index"
      ((index != 1)) || files[4]=$(nvram_file "${files[1]}")
      changed+=" ${kinds[index]}"
    done
    [ "$input" != '?' ] || changed+=" checked"
    [ -z "$changed" ] || printf '%s\n' $changed 2>/dev/null || return
    changed=
    read -r -N 1 -t 0.05 input || (($? > 128)) || return
  done
}
