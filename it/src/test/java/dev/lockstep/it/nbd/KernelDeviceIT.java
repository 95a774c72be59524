package dev.lockstep.it.nbd;

import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.block.NeedsRoot;
import dev.lockstep.it.Guide;
import dev.lockstep.it.KernelGuest;
import dev.lockstep.it.KernelGuest.Kernel;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Peer;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.api.parallel.Isolated;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.MethodSource;

/// Runs the manual's `lockstep nbd -c` inside a [KernelGuest]. It runs alone, because an emulated JVM starts slowly.
@NeedsRoot
@Isolated
class KernelDeviceIT {
    private static final String BUILD_IMAGE = """
            PATH=$PATH:/usr/sbin root=$1/root
            it/rigs/copy-programs "$root" bash env mount umount nbd-client setsid dd sync
            mkdir -p "$root"/{dev,proc,sys,tmp,run/lock,etc,mnt,jdk,jars}
            cp -rL "$2"/{bin,conf,lib} "$root/jdk"
            ldd "$2"/bin/java "$2"/lib/server/libjvm.so | grep -o ' /lib[^ ]*' | sort -u | xargs cp -uL --parents -t "$root"
            cp cli/target/{lockstep.jar,lib/*.jar} cli/src/build/java.options "$root/jars"
            cd "$1"
            mv functions.sh "$root"
            truncate -s 16M vm.raw
            sgdisk -n 1::+1M -n 2::+8M vm.raw
            mkfs.ext4 -q -E offset=2097152 vm.raw 8M
            qemu-img convert -O qcow2 vm.raw "$root/vm.qcow2"
            mkfs.ext4 -q -O ^has_journal -d "$root" root.raw 1G
            rm -r "$root"
            """;

    private static final String FUNCTIONS = """
            export PATH=/bin
            lockstep() { /jdk/bin/java @/jars/java.options -XX:TieredStopAtLevel=1 -Xmn8m -cp '/jars/*' dev.lockstep.cli.Main "$@"; }
            # The guest has loaded the module.
            modprobe() { :; }
            umount() {
                echo written >/mnt/file
                if lockstep nbd -d /dev/nbd0; then exit 1; fi
                command umount "$@"
            }
            """;

    @ParameterizedTest
    @MethodSource("dev.lockstep.it.KernelGuest$Kernel#ofTier")
    void a_partition_is_mounted_written_and_disconnected(Kernel kernel, @TempDir Path directory) throws IOException {
        Files.writeString(directory.resolve("functions.sh"), FUNCTIONS);
        String guide = Guide.read("serve").get("# Needs root and the kernel's nbd module");
        ProcessBuilder build = new ProcessBuilder(
                "bash", "-ec", BUILD_IMAGE, "build", directory.toString(), System.getProperty("java.home"));
        Peer.run(build.directory(Lockstep.ROOT.toFile()), Duration.ofMinutes(2)).expectSuccess();
        try (KernelGuest guest = KernelGuest.boot(
                kernel, "-drive", "if=virtio,format=raw,cache=unsafe,file=" + directory.resolve("root.raw"))) {
            guest.run("mount /dev/vda /mnt && for each in dev proc sys; do mount --bind /$each /mnt/$each; done");
            guide.lines()
                    .filter(line -> !line.startsWith("#"))
                    .forEach(line -> guest.run("chroot /mnt /bin/bash -ec '. /functions.sh; %s'".formatted(line)));
            guest.run("while pidof java; do sleep 1; done; test ! -e /sys/block/nbd0/pid");
            // A request in flight fails when the server's process group is killed, and the device becomes free.
            guest.run("chroot /mnt setsid /bin/bash -ec '. /functions.sh; lockstep nbd -c /dev/nbd0 -P 2 vm.qcow2'");
            guest.run("""
                    kill -STOP $(pidof java)
                    dd if=/dev/nbd0 of=/dev/null count=1 iflag=direct & reader=$!
                    until grep -q '[1-9]' /sys/block/nbd0/inflight; do sleep 0.1; done
                    kill -9 -$(cut -d' ' -f5 /proc/$(pidof java)/stat) && ! wait $reader""");
            guest.run("while pidof java || test -e /sys/block/nbd0/pid; do sleep 0.1; done");
            // A server that is stopped under a mounted file system keeps its cached writes.
            guest.run("chroot /mnt /bin/bash -ec '. /functions.sh; lockstep nbd -c /dev/nbd0 -P 2 vm.qcow2'");
            guest.run(
                    "chroot /mnt /bin/bash -ec 'mount /dev/nbd0 /mnt; echo cached >>/mnt/file' && kill $(pidof java)");
            guest.run("while pidof java; do sleep 1; done; sync");
        }
        String read = """
                PATH=$PATH:/usr/sbin; cd "$0"
                debugfs -R 'dump vm.qcow2 vm.qcow2' root.raw
                qemu-img convert -O raw vm.qcow2 vm.raw
                dd if=vm.raw of=part.raw bs=1M skip=2 count=8
                e2fsck -p -E journal_only part.raw >&2
                debugfs -R 'cat file' part.raw""";
        assertEquals(
                "written\ncached\n",
                Peer.run("bash", "-ec", read, directory.toString())
                        .expectSuccess()
                        .output());
    }
}
