# The requests of guest-helper for a domain's TPM and UEFI variables. guest-hook reads this file too.
tpms=/var/lib/libvirt/swtpm gates=/run/lockstep-tpm locks=/run/lockstep-guests

tpm_file() { [ "$1" = 1.2 ] && echo "$tpms/$uuid/tpm1.2/tpm-00.permall" || echo "$tpms/$uuid/tpm2/tpm2-00.permall"; }

# Prints the file of UEFI variables that libvirt's status file of a running domain names.
nvram_file() {
  sed -n "/<nvram.*<.nvram>/ { s/ *<[^>]*>//g; s/&lt;/</g; s/&gt;/>/g; s/&apos;/'/g; s/&quot;/\"/g; s/&amp;/\&/g; p; q }" "$1" 2>/dev/null
}

# QEMU changes its file in place, so two equal reads are needed. After the sync, even a power failure leaves it as new as its volume.
pack() {
  local last= this
  while [ -e "$1" ]; do
    this=$(gzip -1 <"$1" -n | base64) || return
    [ "$this" != "$last" ] || { sync "$1" "${1%/*}" && echo "$this"; return; }
    ((SECONDS < 20)) || die "$1 keeps changing"
    last=$this
  done
}

read-tpm() {
  local version
  read -r version && pack "$(tpm_file "$version")"
}

status_file() { grep -lsF "<uuid>$uuid</uuid>" /run/libvirt/qemu/*.xml; }
move() { [ ! -e "$1" ] || { mv -f "$1" "$2" && sync "${1%/*}"; }; }

# A request can outlast the service that has made it.
lock_nvram() { mkdir -p -m 700 "$locks" && exec 9>"$locks/$uuid.nvram" && flock -w 20 9 || die "an earlier request for the UEFI variables is still running"; }

read-nvram() {
  local path status
  IFS= read -r path && lock_nvram || return
  status=$(status_file)
  [ -n "$status" ] && [ "$(nvram_file "$status")" != "$path" ] || pack "$path"
}

# Runs a QMP command with the members of its arguments, and prints the reply.
qmp() {
  local reply
  reply=$(limit=20 run qemu-monitor-command "$uuid" "{\"execute\":\"$1\",\"arguments\":{${2:-}}}") || return
  [[ $reply == '{"return":'* ]] || { echo "$1: $(sed 's/.*"desc":"//; s/"}.*//' <<<"$reply")" >&2; return 1; }
  echo "$reply"
}

# AppArmor lets libvirt run a file in this directory, but not the target of a link. libvirt looks for hooks when it reloads.
install_hook() (
  hook=/etc/libvirt/hooks/qemu.d/lockstep-guests program=${0%/*}/guest-hook
  mkdir -p -m 700 "$locks" && exec 9>"$locks/hook" && flock 9 || exit
  [ ! -x "$hook" ] || exit 0
  printf '%s\n' '#!/bin/sh' "[ \"\$2\" != restore ] || [ ! -e $program ] || exec /bin/bash $program" | write_file "$hook" 644 && chmod 755 "$hook" || exit
  for unit in libvirtd virtqemud; do
    ! systemctl -q is-active "$unit" || timeout 30 systemctl reload "$unit" || { rm -f "$hook"; die "cannot reload $unit for the hook $hook"; }
  done
)

# libvirt has no block job for the flash, so this runs QEMU's mirror.
# The file is renamed before QEMU leaves it, so that no release can copy it over the newer volume.
# Without discard, QEMU does not zero the target first. Its reconnect delay is that of the <nvram> element.
switch-nvram() {
  local path volume socket status node started=
  IFS= read -r path && read -r volume && IFS= read -r socket && lock_nvram || return
  [[ $volume$socket != *[\"\\]* ]] || die "the volume's name or the socket's path is invalid"
  status=$(status_file) && [ "$(nvram_file "$status")" = "$path" ] || return 0
  install_hook || return
  # The guest's TPM waits during this request, so a switch that is complete must not depend on libvirt or on QEMU's monitor.
  [[ -e $path || -e $path.replacing || ! -e $path.replaced ]] || return 0
  while ((SECONDS < 20)); do
    node=$(qmp qom-get '"path":"/machine","property":"pflash1"' | cut -d '"' -f 4) || return
    case $node in
      lockstep-nvram) move "$path" "$path.replaced" && move "$path.replacing" "$path.replaced" && touch "$path.replaced"; return ;;
      lockstep-mirror)
        if [[ -z $started && -e $path ]]; then
          # Since an earlier request has left this job, the service may have copied older variables over what the job has written.
          qmp job-cancel '"id":"lockstep-nvram-job"' &>/dev/null
        elif [[ $(qmp query-jobs | grep -o '{[^{}]*"lockstep-nvram-job"[^{}]*}') == *'"ready"'* ]]; then
          # The volume of a job that is ready has each completed write.
          move "$path" "$path.replacing" && qmp job-complete '"id":"lockstep-nvram-job"' >/dev/null && continue
        fi
        sleep 0.1
        ;;
      *)
        [ -e "$path" ] || move "$path.replacing" "$path" || return
        [ -z "$started" ] || die "the copy has failed"
        rm -f "$path.replaced"
        qmp blockdev-del '"node-name":"lockstep-nvram"' &>/dev/null
        qmp blockdev-add '"driver":"nbd","node-name":"lockstep-nvram","export":"'"$volume"'","reconnect-delay":31536000,
          "server":{"type":"unix","path":"'"$socket"'"}' >/dev/null &&
          qmp blockdev-mirror '"job-id":"lockstep-nvram-job","device":"'"$node"'","target":"lockstep-nvram","sync":"full",
            "copy-mode":"write-blocking","filter-node-name":"lockstep-mirror"' >/dev/null || return
        started=1
        ;;
    esac
  done
  die "the copy has not ended within 20 s"
}

# Prints an instance's XML with the <nvram> of the definition $2. Fails unless that replaces a file with a volume.
# A new QEMU process does not inherit the effect of switch-nvram. It writes the variables of its memory image to the volume.
with_next_nvram() {
  local next=${2#*<nvram}
  next="<nvram${next%%</nvram>*}</nvram>"
  [[ $1 == *'</nvram>'* && ! $1 =~ \<nvram[^\>]*type=.network && $next =~ ^\<nvram[^\>]*type=.network.*protocol=.nbd ]] || return
  printf '%s\n' "${1%%<nvram*}$next${1#*</nvram>}"
}

# libvirt gives the directory to swtpm's user when it starts the domain.
write-tpm() {
  local version length file
  read -r version length || return
  ! grep -qsF "<uuid>$uuid</uuid>" /run/libvirt/qemu/*.xml || die "the domain is running"
  file=$(tpm_file "$version")
  (umask 066 && mkdir -p "${file%/*}" && base64 -d >"$tpms/$uuid/new") || return
  [ "$(stat -c %s "$tpms/$uuid/new")" = "$length" ] || die "the TPM's state is incomplete"
  mv -f "$tpms/$uuid/new" "$file" && sync "$file" "${file%/*}"
}

gate() {
  local version owner name
  [[ $uuid =~ ^[0-9a-f-]{36}$ ]] || { echo "the UUID is invalid"; return; }
  read -r version && read -r owner && IFS= read -r name && exec "${0%/*}/tpm-gate" "$uuid" "$name" "$(tpm_file "$version")" "$owner"
}
