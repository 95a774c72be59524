package dev.lockstep.it.mount;

import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.block.NeedsRoot;
import dev.lockstep.block.Ports;
import dev.lockstep.block.SoakOnly;
import dev.lockstep.it.KernelGuest;
import dev.lockstep.it.KernelGuest.Kernel;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Peer;
import dev.lockstep.it.cluster.ProcessCluster;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.function.BiConsumer;
import java.util.stream.Collectors;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.api.parallel.Isolated;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.EnumSource;
import org.junit.jupiter.params.provider.MethodSource;

/// Mounts a volume and a quorum through the NBD and loop drivers of Debian's kernels. Only the mount server runs in the
/// [KernelGuest]; `socat` carries its sockets to a service and to commands outside.
///
/// It runs alone, because an emulated JVM needs minutes to start on a share of a core.
@NeedsRoot
@Isolated
class KernelMountIT {
    private static final String BUILD_IMAGE = """
            root=$1/root
            it/rigs/copy-programs "$root" bash socat mount umount blkid mkfs.ext4 resize2fs fsfreeze e2fsck setsid dd losetup truncate sync sqlite3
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
            rm -f ready; mkfifo ready
            chroot /mnt /jdk/bin/java @/alpha/java.options -XX:TieredStopAtLevel=1 -Xmn8m -cp '/alpha/*' dev.lockstep.cli.Main \
              cluster serve-mounts --config /alpha/cluster.host >ready 2>/dev/console &
            server=$!
            head -n 1 ready | grep ready:""";

    /// Stops the mount server, and waits until a write to a device is in flight. The kernel examines that request
    /// every 2 s instead of every 30 s.
    private static final String STALL_WRITE = """
            echo 2000 >/sys/block/%2$s/queue/io_timeout; kill -STOP $server
            yes | dd of=%1$s bs=4k count=1 iflag=fullblock oflag=direct conv=notrunc 2>/dev/console & writer=$!
            until grep -q '[1-9]' /sys/block/%2$s/inflight; do sleep 0.1; done""";

    private static final String COMMIT = """
            rm -f stop; touch acknowledged
            chroot /mnt sqlite3 /db/shop.db 'CREATE TABLE IF NOT EXISTS orders (number INTEGER PRIMARY KEY)'
            while [ ! -e stop ]; do
              chroot /mnt sqlite3 /db/shop.db 'PRAGMA synchronous = EXTRA; INSERT INTO orders DEFAULT VALUES; SELECT max(number) FROM orders' || exit
              sleep 0.5
            done >>acknowledged 2>/dev/console & orders=$!""";

    private static final String AWAIT_COMMITS = """
            goal=$(($(wc -l <acknowledged) + 3))
            while [ $(wc -l <acknowledged) -lt $goal ] && kill -0 $orders; do sleep 1; done; kill -0 $orders""";

    private final List<Process> relays = new ArrayList<>();
    private final List<KernelGuest> guests = new ArrayList<>();
    private final List<Lockstep> servers = new ArrayList<>();

    @TempDir
    Path directory;

    @AfterEach
    void stopProcesses() {
        guests.forEach(KernelGuest::close);
        servers.forEach(Lockstep::close);
        relays.forEach(Process::destroy);
    }

    /// Boots a guest, and starts its mount server.
    ///
    /// @param preparation runs in the guest before the mount server starts
    /// @param sockets the directory outside in which commands find the mount server
    private KernelGuest boot(Kernel kernel, String preparation, Path sockets) throws IOException {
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
        Map<String, Integer> inward = Map.of("control.mon", Ports.free(), "service.mon", Ports.free());
        String forwards = inward.values().stream()
                .map(",hostfwd=tcp:127.0.0.1:%d-:%<d"::formatted)
                .collect(Collectors.joining());
        KernelGuest guest = KernelGuest.boot(
                kernel,
                "-drive",
                "if=virtio,format=raw,cache=unsafe,file=" + directory.resolve("root.raw"),
                "-netdev",
                "user,id=in,net=10.0.3.0/24" + forwards,
                "-device",
                "virtio-net-pci,netdev=in,romfile=");
        guests.add(guest);
        guest.run("ip link set eth1 up; ip addr add 10.0.3.15/24 dev eth1");
        guest.run("mount /dev/vda /mnt && for each in dev proc sys; do mount --bind /$each /mnt/$each; done");
        guest.run(preparation);
        guest.run(START);
        Files.createDirectory(sockets);
        inward.forEach((socket, port) -> {
            relay("UNIX-LISTEN:%s,fork".formatted(sockets.resolve(socket)), "TCP:127.0.0.1:" + port);
            guest.run(
                    "chroot /mnt socat TCP-LISTEN:%d,fork UNIX-CONNECT:/alpha/cluster.sock.mounts/%s & until netstat -ltn | grep -q :%1$d; do sleep 0.1; done"
                            .formatted(port, socket));
        });
        return guest;
    }

    private void relay(String from, String to) {
        relays.add(Peer.start(directory.resolve("socat.log"), "socat", "-b262144", from, to));
    }

    /// Makes a socket outside available at a path of the guest's mount server.
    private void forward(KernelGuest guest, Path inside, Path outside) {
        int port = Ports.free();
        relay("TCP-LISTEN:%d,bind=127.0.0.1,fork,nodelay".formatted(port), "UNIX-CONNECT:" + outside);
        guest.run("mkdir -p /mnt%s; chroot /mnt socat -b262144 UNIX-LISTEN:%s,fork TCP:%s:%d,nodelay 2>/dev/null &"
                .formatted(inside.getParent(), inside, KernelGuest.HOST, port));
    }

    /// Boots a guest, creates the volume `db`, and runs a test.
    private void run(Kernel kernel, String preparation, BiConsumer<ProcessCluster, KernelGuest> test)
            throws IOException {
        try (ProcessCluster cluster = new ProcessCluster(directory)) {
            cluster.add(
                    "alpha", "init --etcd-hosts %s:%d".formatted(cluster.address("alpha"), ProcessCluster.ETCD_PORT));
            KernelGuest guest = boot(kernel, preparation, cluster.file("alpha", "cluster.sock.mounts"));
            for (String socket : List.of("cluster.sock", "cluster.mon")) {
                forward(guest, Path.of("/alpha", socket), cluster.file("alpha", socket));
            }
            cluster.awaitHealthy("alpha", 1);
            cluster.run("alpha", "volume create db 256M --replicas 1").expectSuccess();
            test.accept(cluster, guest);
        }
    }

    private Lockstep serve(int host) {
        Lockstep server = Lockstep.start(
                "quorum",
                "serve",
                "--config",
                directory.resolve(host + "/q.quorum").toString());
        servers.add(server);
        return server;
    }

    /// Runs a command on a host of the quorum, with `@` for the test's directory.
    private void runOn(int host, String command) {
        Map<String, String> environment = Map.of("LOCKSTEP_CONFIG_DIR", directory + "/" + host);
        Lockstep.run(environment, command.replace("@", directory + "/").split(" "))
                .expectSuccess();
    }

    /// The guest mounts through host 1. A pair has the same sockets and fence, and [ExportMountsIT] covers it.
    @SoakOnly
    @Test
    void sqlite_commits_on_a_quorum_through_every_event() throws IOException {
        Files.createDirectory(directory.resolve("1"));
        Files.createDirectory(directory.resolve("2"));
        runOn(
                1,
                "quorum create q --node 127.0.0.1 --size 256M 127.0.0.1:@1/q.raw 127.0.0.2:@2/q.raw --port "
                        + Ports.free());
        runOn(2, "quorum join @1/q.join --node 127.0.0.2");
        Lockstep first = serve(1);
        Lockstep second = serve(2);
        KernelGuest guest = boot(Kernel.DEBIAN_13, ":", directory.resolve("1/cluster.sock.mounts"));
        forward(guest, directory.resolve("1/q.sock"), directory.resolve("1/q.sock"));
        runOn(1, "mount q /db --mkfs ext4 --wait -o noinit_itable");
        guest.run("grep '^/dev/nbd0 /mnt/db ext4' /proc/mounts && echo 2000 >/sys/block/nbd0/queue/io_timeout");
        guest.run(COMMIT);
        guest.run(AWAIT_COMMITS);

        assertEquals(0, first.terminate());
        first = serve(1);
        guest.run(AWAIT_COMMITS);
        first.kill9();
        Lockstep _ = serve(1);
        guest.run(AWAIT_COMMITS);

        runOn(1, "quorum status q --wait");
        runOn(1, "quorum resize q 512M");
        guest.run("until test $(df -m /mnt/db | awk 'END { print $2 }') -gt 400; do sleep 1; done");
        runOn(2, "quorum takeover q");
        guest.run(AWAIT_COMMITS);
        second.kill9();
        runOn(1, "quorum takeover q --force");
        guest.run(AWAIT_COMMITS);

        // An emulated JVM takes longer to start than a request waits. The next server ends the freeze.
        guest.run("touch stop; wait $orders && chroot /mnt fsfreeze --freeze /db");
        guest.run("kill -9 $(pidof bash) && kill -9 $server; wait $server\n" + START);
        guest.run(COMMIT);
        guest.run(AWAIT_COMMITS);

        guest.run("touch stop; wait $orders && ! dmesg | grep -iE 'EXT4-fs (error|warning)|abort|I/O error'");
        runOn(1, "unmount q");
        runOn(1, "mount q /db");
        String found =
                guest.run("chroot /mnt sqlite3 /db/shop.db 'PRAGMA integrity_check; SELECT count(*) FROM orders'");
        assertEquals("ok\n" + guest.run("tail -n 1 acknowledged"), found);
    }

    @ParameterizedTest
    @MethodSource("dev.lockstep.it.KernelGuest$Kernel#ofTier")
    void ext4_is_written_without_free_memory_and_grows_after_a_crash_of_the_service(Kernel kernel) throws IOException {
        run(kernel, ":", (cluster, guest) -> {
            cluster.run("alpha", "volume mount db /db --mkfs ext4").expectSuccess();
            guest.run("grep '^/dev/nbd0 /mnt/db ext4' /proc/mounts && grep -x 5 /sys/block/nbd0/bdi/max_ratio");
            // A thread that remained could give a later device the same owner.
            guest.run("owner=$(cat /sys/block/nbd0/pid) && test ! -e /proc/$owner");
            guest.run("uname -r | grep '^6\\.1\\.' || grep -x 1 /sys/block/nbd0/bdi/strict_limit");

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
        });
    }

    @SoakOnly
    @ParameterizedTest
    @EnumSource
    void the_next_server_takes_the_devices_of_a_killed_one_back(Kernel kernel) throws IOException {
        run(kernel, ":", (cluster, guest) -> {
            cluster.run("alpha", "volume mount db /db --mkfs ext4 -o noinit_itable")
                    .expectSuccess();
            cluster.run("alpha", "volume create raw 16M --replicas 1").expectSuccess();
            cluster.run("alpha", "volume map raw").expectSuccess();
            guest.run("echo kept >/mnt/db/file && chroot /mnt fsfreeze --freeze /db");

            // Without the guards, the kernel waits even for an emulated JVM.
            guest.run(STALL_WRITE.formatted("/dev/nbd1", "nbd1"));
            guest.run("kill -9 $(pidof bash) && kill -9 $server; wait $server\n" + START);
            guest.run("wait $writer && dd if=/dev/nbd1 count=1 iflag=direct | grep -c y");
            guest.run("echo continued >>/mnt/db/file && sync /mnt/db/file");
            cluster.awaitHealthy("alpha", 1);
            cluster.run("alpha", "volume resize db 512M").expectSuccess();
            guest.run("test $(df -m /mnt/db | awk 'END { print $2 }') -gt 400");
        });
    }

    @SoakOnly
    @ParameterizedTest
    @EnumSource
    void without_a_next_server_a_request_in_flight_fails(Kernel kernel) throws IOException {
        run(kernel, ":", (cluster, guest) -> {
            cluster.run("alpha", "volume mount db /db --mkfs ext4").expectSuccess();
            guest.run("echo kept >/mnt/db/file && sync");
            guest.run(STALL_WRITE.formatted("/mnt/db/lost", "nbd0"));
            guest.run("kill -9 $server; began=$(date +%s); ! wait $writer && test $(($(date +%s) - began)) -lt 40");
            guest.run(START);
            cluster.run("alpha", "volume unmount db --force").expectSuccess();
            cluster.run("alpha", "volume mount db /db").expectSuccess();
            guest.run("grep kept /mnt/db/file && kill $server && wait $server && ! pidof bash");
        });
    }

    /// A write that overtakes a `stat` makes the kernel ignore the file's new size.
    @SoakOnly
    @Test
    void a_loop_device_grows_while_it_is_written() throws IOException {
        run(Kernel.HOST_RELEASE, "rmmod nbd", (cluster, guest) -> {
            cluster.run("alpha", "volume mount db /db --mkfs ext4").expectSuccess();
            guest.run("grep '^/dev/loop0 /mnt/db ext4' /proc/mounts");
            guest.run(
                    "while [ ! -e stop ]; do dd if=/dev/zero of=/mnt/db/file bs=4k count=100 oflag=direct; done 2>/dev/null &");
            cluster.run("alpha", "volume resize db 512M").expectSuccess();
            guest.run("touch stop; wait $! && test $(df -m /mnt/db | awk 'END { print $2 }') -gt 400");
            cluster.run("alpha", "volume unmount db").expectSuccess();
        });
    }
}
