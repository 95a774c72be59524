package dev.lockstep.cli.common;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import dev.lockstep.colo.Disks.Disk;
import java.util.List;
import org.junit.jupiter.api.Test;

class DiskArgumentTest {
    @Test
    void name_and_format_are_optional() {
        assertEquals(new Disk("", "a.raw", null), DiskArgument.parse("a.raw"));
        assertEquals(new Disk("V1", "a.raw", null), DiskArgument.parse("V1=a.raw"));
        assertEquals(new Disk("0", "a=b", "qcow2"), DiskArgument.parse("0:qcow2=a=b"));
        assertEquals(new Disk("", "rbd:pool/image:id=admin", null), DiskArgument.parse("rbd:pool/image:id=admin"));
    }

    @Test
    void a_format_option_applies_to_the_disks_that_specify_none() {
        List<Disk> disks = List.of(DiskArgument.parse("a:vdi=x"), DiskArgument.parse("b=y"));
        assertEquals(
                List.of(new Disk("a", "x", "vdi"), new Disk("b", "y", "raw")),
                DiskArgument.withFormats(disks, List.of("raw")));
        assertEquals(
                "qcow2",
                DiskArgument.withFormats(disks, List.of("vdi", "qcow2"))
                        .getLast()
                        .format());
        assertThrows(UsageError.class, () -> DiskArgument.withFormats(disks, List.of("raw", "raw", "raw")));
    }
}
