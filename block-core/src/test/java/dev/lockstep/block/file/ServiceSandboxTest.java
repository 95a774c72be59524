package dev.lockstep.block.file;

import static org.junit.jupiter.api.Assertions.assertEquals;

import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

class ServiceSandboxTest {
    private static final String MOUNTS = """
        60 40 254:1 / / ro,relatime shared:1 - ext4 /dev/vda1 rw
        61 60 0:22 /systemd/inaccessible/dir /home ro,nosuid - tmpfs tmpfs rw,mode=755
        62 60 254:1 /tmp/systemd-private-1f-lockstep@disk.service-x/tmp /tmp rw,relatime - ext4 /dev/vda1 rw
        63 60 254:2 / /srv/my\\040images ro,relatime - ext4 /dev/vdb rw
        64 63 254:2 / /srv/my\\040images rw,relatime - ext4 /dev/vdb rw
        65 60 254:3 / /srv/failed ro,relatime - ext4 /dev/vdc ro,errors=remount-ro
        """;

    @ParameterizedTest
    @CsvSource({
        "/srv/a.raw, PROTECT_SYSTEM",
        "/homes/a.raw, PROTECT_SYSTEM",
        "/home/ann/a.raw, PROTECT_HOME",
        "/tmp/a.raw, PRIVATE_TMP",
        "/srv/my images/a.raw, NONE",
        "/srv/failed/a.raw, NONE"
    })
    void the_innermost_mount_decides(String file, ServiceSandbox expected) {
        assertEquals(expected, ServiceSandbox.of(file, MOUNTS));
    }
}
