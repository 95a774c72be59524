package dev.lockstep.it.daemon;

import dev.lockstep.block.NeedsRoot;
import dev.lockstep.block.SoakOnly;
import dev.lockstep.it.Debian13;
import dev.lockstep.it.KernelGuest;
import dev.lockstep.it.Lockstep;
import java.time.Duration;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.parallel.Isolated;

/// Repeats the checks of [FuseExportIT] that depend on the kernel's version with the kernel of this machine's Debian
/// release.
@NeedsRoot
@SoakOnly
@Isolated
class KernelFuseIT {
    @Test
    void the_file_follows_other_clients_and_carries_a_file_system() {
        try (KernelGuest guest = KernelGuest.bootRig("nfs-guest", Duration.ofMinutes(10))) {
            guest.run("""
                    truncate -s 16M disk; touch file
                    LOCKSTEP_JAVA_OPTS=-XX:TieredStopAtLevel=1 JAVA_HOME='%s' '%s' daemon --pidfile pid \\
                      --blockdev file,node-name=d,filename=disk,discard=unmap \\
                      --chardev socket,id=m,path=qmp.sock,server=on,wait=off --monitor chardev=m \\
                      --nbd-server addr.type=unix,addr.path=nbd.sock --export nbd,id=n,node-name=d,writable=on \\
                      --export fuse,id=e,node-name=d,writable=on,mountpoint=file >log 2>&1 &
                    while [ ! -s pid ] && kill -0 $!; do sleep 1; done; cat log; test -s pid""".formatted(System.getProperty("java.home"), Lockstep.ROOT.resolve("lockstep")));
            guest.run("'%s' file 'nbd+unix:///d?socket=nbd.sock' qmp.sock d"
                    .formatted(Debian13.RIGS.resolve("fuse-checks")));
            guest.run("""
                    mkdir mnt && mkfs.ext4 -q file && mount -o loop file mnt && echo kept >mnt/data && fstrim mnt &&
                    umount mnt && e2fsck -fn disk && debugfs -R 'cat data' disk | grep kept""");
        }
    }
}
