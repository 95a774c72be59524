package dev.lockstep.it.mount;

import dev.lockstep.block.NeedsRoot;
import dev.lockstep.block.Ports;
import dev.lockstep.it.KernelGuest;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Peer;
import dev.lockstep.it.cluster.ProcessCluster;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.stream.Collectors;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.api.parallel.Isolated;

/// Mounts a volume through the kernel's NBD driver. Only the mount server runs in the [KernelGuest]; `socat` carries
/// its sockets to a service and to commands outside.
///
/// It runs alone, because an emulated JVM needs minutes to start on a share of a core.
@NeedsRoot
@Isolated
class KernelMountIT {
    private static final String BUILD_IMAGE = """
            root=$1/root
            it/rigs/copy-programs "$root" bash socat mount umount blkid mkfs.ext4 resize2fs fsfreeze
            mkdir -p "$root"/{dev,proc,sys,tmp,run,etc,jdk,alpha}
            cp -rL "$2"/{bin,conf,lib} "$root/jdk"
            ldd "$2"/bin/java "$2"/lib/server/libjvm.so | grep -o ' /lib[^ ]*' | sort -u | xargs cp -uL --parents -t "$root"
            cp -r cli/target/{lockstep.jar,lib/*.jar} cli/src/build/java.options "$root/alpha"
            printf '%s\\n' 'name = alpha' 'export = unix:/alpha/cluster.sock' 'control = unix:/alpha/cluster.mon' \
              'monitor = 127.0.0.1:1' >"$root/alpha/cluster.host"
            mkfs.ext4 -q -O ^has_journal -d "$root" "$1/root.raw" 1G
            rm -r "$root"
            """;

    private static final String START = """
            mount /dev/vda /mnt && for each in dev proc sys; do mount --bind /$each /mnt/$each; done
            mkfifo ready
            chroot /mnt /jdk/bin/java @/alpha/java.options -XX:TieredStopAtLevel=1 -Xmn8m -cp '/alpha/*' dev.lockstep.cli.Main \
              cluster serve-mounts --config /alpha/cluster.host >ready 2>/dev/console &
            server=$!
            head -n 1 ready | grep ready:""";

    private final List<Process> relays = new ArrayList<>();

    @AfterEach
    void stopRelays() {
        relays.forEach(Process::destroy);
    }

    @Test
    void ext4_is_written_without_free_memory_and_grows_after_a_crash_of_the_service(@TempDir Path directory)
            throws IOException {
        Peer.run(
                        new ProcessBuilder(
                                        "bash",
                                        "-ec",
                                        BUILD_IMAGE,
                                        "build",
                                        directory.toString(),
                                        System.getProperty("java.home"))
                                .directory(Lockstep.ROOT.toFile()),
                        ProcessCluster.TIMEOUT)
                .expectSuccess();
        Map<String, Integer> inward = Map.of(
                "cluster.sock.mounts/control.mon", Ports.free(), "cluster.sock.mounts/service.mon", Ports.free());
        String forwards = inward.values().stream()
                .map(",hostfwd=tcp:127.0.0.1:%d-:%<d"::formatted)
                .collect(Collectors.joining());
        try (ProcessCluster cluster = new ProcessCluster(directory);
                KernelGuest guest = KernelGuest.boot(
                        "-drive",
                        "if=virtio,format=raw,cache=unsafe,file=" + directory.resolve("root.raw"),
                        "-netdev",
                        "user,id=in,net=10.0.3.0/24" + forwards,
                        "-device",
                        "virtio-net-pci,netdev=in,romfile=")) {
            cluster.add(
                    "alpha", "init --etcd-hosts %s:%d".formatted(cluster.address("alpha"), ProcessCluster.ETCD_PORT));
            guest.run("ip link set eth1 up; ip addr add 10.0.3.15/24 dev eth1\n" + START);
            Path log = directory.resolve("socat.log");
            for (String socket : List.of("cluster.sock", "cluster.mon")) {
                int port = Ports.free();
                relays.add(Peer.start(
                        log,
                        "socat",
                        "-b262144",
                        "TCP-LISTEN:%d,bind=127.0.0.1,fork,nodelay".formatted(port),
                        "UNIX-CONNECT:" + cluster.file("alpha", socket)));
                guest.run("chroot /mnt socat -b262144 UNIX-LISTEN:/alpha/%s,fork TCP:%s:%d,nodelay 2>/dev/console &"
                        .formatted(socket, KernelGuest.HOST, port));
            }
            Files.createDirectory(cluster.file("alpha", "cluster.sock.mounts"));
            inward.forEach((socket, port) -> {
                relays.add(Peer.start(
                        log,
                        "socat",
                        "UNIX-LISTEN:%s,fork".formatted(cluster.file("alpha", socket)),
                        "TCP:127.0.0.1:" + port));
                guest.run(
                        "chroot /mnt socat TCP-LISTEN:%d,fork UNIX-CONNECT:/alpha/%s & until netstat -ltn | grep -q :%1$d; do sleep 0.1; done"
                                .formatted(port, socket));
            });
            cluster.awaitHealthy("alpha", 1);
            cluster.run("alpha", "volume create db 256M --replicas 1").expectSuccess();
            cluster.run("alpha", "volume mount db /db --mkfs ext4").expectSuccess();
            guest.run("grep '^/dev/nbd0 /mnt/db ext4' /proc/mounts && grep -x 1 /sys/block/nbd0/bdi/strict_limit");

            // The file is larger than the memory that remains.
            guest.run("""
                    mount -o remount,size=100% /tmp && fallocate -l $(awk '/MemAvailable/ { print $2 - 64000 }' /proc/meminfo)K ballast &&
                    dd if=/dev/zero of=/mnt/db/big bs=1M count=80 conv=fsync && rm ballast""");

            cluster.killService("alpha");
            guest.run("echo kept | dd of=/mnt/db/waiting conv=fsync 2>/dev/console & writer=$!");
            cluster.start("alpha");
            guest.run("wait $writer");
            cluster.awaitHealthy("alpha", 1);
            cluster.run("alpha", "volume resize db 512M").expectSuccess();
            guest.run("test $(df -m /mnt/db | awk 'END { print $2 }') -gt 400 && fstrim /mnt/db");
            cluster.run("alpha", "snapshot create db@unclean").expectSuccess();
            cluster.run("alpha", "volume unmount db").expectSuccess();
            guest.run("e2fsck -fn "
                    + cluster.run("alpha", "volume map db")
                            .expectSuccess()
                            .output()
                            .strip());
            cluster.run("alpha", "volume mount db@unclean /old").expectSuccess();
            guest.run("grep kept /mnt/old/waiting && kill $server && wait $server");
            guest.run("while ls /sys/block/nbd*/pid; do sleep 0.1; done");
        }
    }
}
