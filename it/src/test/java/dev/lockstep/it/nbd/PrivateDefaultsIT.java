package dev.lockstep.it.nbd;

import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.block.NeedsRoot;
import dev.lockstep.it.Certificates;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Namespace;
import dev.lockstep.it.Peer;
import java.nio.file.Path;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// Servers admit no other user or host unless they are opened, and a device in use stays connected.
@NeedsRoot
class PrivateDefaultsIT {
    private static final String FUNCTIONS = """
            cd "$1"; chmod 755 .; truncate -s 16M disk.raw
            lockstep=$0
            ip link set lo up
            trap 'cat log >&2; kill $(cat pid)' EXIT
            stranger() { setpriv --reuid 65534 --regid 65534 --clear-groups "$@"; }
            fails() { ! "$@"; }
            serve() { $lockstep nbd -f raw --fork --pid-file pid "$@" disk.raw 2>>log; }
            """;

    @TempDir
    Path directory;

    private void run(Namespace host, String script) {
        String launcher = Lockstep.ROOT.resolve("lockstep").toString();
        Peer.Result result = host.run("bash", "-exc", FUNCTIONS + script, launcher, directory.toString());
        assertEquals(0, result.exit(), result::errors);
    }

    @Test
    void a_server_without_an_address_admits_only_its_user() {
        try (Namespace host = new Namespace();
                Namespace other = new Namespace()) {
            host.connect(other, 1);
            String remote = String.join(" ", other.command("nbdinfo", "--size"));
            run(host, """
                    own=$(ip -4 -o address show scope global | sed 's,.*inet \\([0-9.]*\\).*,\\1,')
                    umask 0
                    serve --listen 127.0.0.1:10810 -p 10809 --metrics 9810 --monitor unix:qmp
                    test "$(stat -c %%a qmp pid)" = $'755\\n644'
                    fails stranger nbdinfo --size nbd://127.0.0.1
                    fails stranger nbdinfo --size 'nbd://[::1]'
                    fails %s nbd://$own
                    grep -e '--allow-from 127.0.0.1' log
                    stranger curl -s http://127.0.0.1:9810/healthz | grep -e '--metrics 127.0.0.1:9810'
                    curl -fs http://127.0.0.1:9810/healthz
                    stranger nbdinfo --size nbd://127.0.0.1:10810
                    while test -e pid; do sleep 0.05; done
                    serve -t --allow-from $own/24
                    %s nbd://$own
                    """.formatted(remote, remote));
        }
    }

    @Test
    void a_hub_without_an_address_admits_only_its_user() {
        try (Namespace host = new Namespace()) {
            run(host, """
                    umask 0
                    trap 'cat log >&2; kill $(jobs -p); wait' EXIT
                    mkfifo ready
                    start() { $lockstep "$@" >ready 2>>log & read -r line <ready; }
                    greet() { stranger timeout 20 bash -c 'exec 3<>/dev/tcp/127.0.0.1/10810; printf %064d 0 >&3; cat <&3'; }
                    start hub serve --dir replicas --monitor unix:qmp --metrics 9810
                    start agent --name vm1 --hub 127.0.0.1:10810 --disk disk.raw --export unix:guest
                    test "$(stat -c %a qmp guest)" = $'755\n755'
                    timeout 60 sh -c 'until nbdinfo --size nbd://127.0.0.1/vm1/vm1; do sleep 0.1; done'
                    fails stranger nbdinfo --size nbd://127.0.0.1/vm1/vm1
                    grep -e '--export 127.0.0.1:10809' log
                    greet | grep -aq -e '--listen 127.0.0.1:10810'
                    stranger curl -s http://127.0.0.1:9810/ | grep -e '--metrics 127.0.0.1:9810'
                    for job in 2 1; do kill %$job; wait %$job; done
                    start hub serve --dir replicas --monitor unix:qmp --listen 127.0.0.1:10810 --export 127.0.0.1:10809
                    stranger nbdinfo --size nbd://127.0.0.1/vm1/vm1
                    greet | fails grep -aq -e --listen
                    """);
        }
    }

    @Test
    void tls_opens_a_server_only_if_it_verifies_the_clients() {
        Certificates.create(directory, "ca");
        Certificates.create(directory, "server", "-addext", "basicConstraints=CA:false");
        try (Namespace host = new Namespace()) {
            run(host, """
                    tls=tls-creds-x509,id=tls,dir=.,endpoint=server
                    daemon() {
                        $lockstep daemon --daemonize --pidfile pid --object $1 \\
                            --chardev socket,id=c,host=0.0.0.0,port=4444,server=on,wait=off,tls-creds=tls \\
                            --monitor chardev=c 2>log
                    }
                    fails daemon $tls,verify-peer=off
                    grep -e --insecure log
                    serve --object $tls,verify-peer=off --tls-creds tls
                    uri='nbds://127.0.0.1/?tls-verify-peer=false'
                    fails stranger nbdinfo --size $uri
                    grep -e --allow-from log
                    nbdinfo --size $uri
                    while test -e pid; do sleep 0.05; done
                    daemon $tls
                    """);
        }
    }

    /// A loop device and a script take the places of the NBD device and of `nbd-client`.
    @Test
    void a_device_in_use_is_disconnected_only_by_force() {
        try (Namespace host = new Namespace()) {
            run(host, """
                    mkdir mnt; mkfs.ext4 -q disk.raw
                    printf '#!/bin/sh\\necho >>disconnected' >nbd-client; chmod +x nbd-client; PATH=$PWD:$PATH
                    device=$(losetup -f --show disk.raw)
                    trap 'umount -q mnt || :; losetup -d $device' EXIT
                    for options in rw loop; do
                        mount -o $options $device mnt
                        fails $lockstep nbd -d $device 2>log
                        grep -e --force log
                        test $options = loop || umount mnt
                    done
                    test ! -e disconnected
                    $lockstep nbd -d --force $device
                    umount mnt
                    $lockstep nbd -d $device
                    test $(wc -l <disconnected) = 2
                    """);
        }
    }

    @Test
    void a_daemon_without_a_host_admits_only_its_user() {
        try (Namespace host = new Namespace()) {
            run(host, """
                    $lockstep daemon --daemonize --pidfile pid --blockdev driver=null-co,node-name=n \\
                        --nbd-server addr.type=inet,addr.host=,addr.port=10809 --export nbd,id=n,node-name=n 2>log
                    fails stranger nbdinfo --size nbd://localhost/n
                    nbdinfo --size nbd://127.0.0.1/n
                    nbdinfo --size 'nbd://[::1]/n'
                    """);
        }
    }
}
