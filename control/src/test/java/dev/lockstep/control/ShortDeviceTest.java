package dev.lockstep.control;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import dev.lockstep.block.BlockException;
import java.nio.file.Files;
import org.junit.jupiter.api.Test;

/// Tests an intact image whose device is still to be extended.
class ShortDeviceTest extends DaemonFixture {
    @Test
    void an_image_on_a_device_that_is_too_short_is_not_marked_as_corrupt() throws Exception {
        addImage("whole", "qcow2", SIZE, "");
        export("first", "whole");
        for (int offset = 0; offset < SIZE; offset += 64 << 10) {
            write("first", offset, 1);
        }
        Files.copy(directory.resolve("whole.img"), directory.resolve("copy"));
        String image = "'file': {'driver': 'raw', %s'file': {'driver': 'file', 'filename': '@copy'}}";
        add("disk", "qcow2", image.formatted("'size': %d, ".formatted(SIZE)));
        export("guest", "disk");
        int last = SIZE - (64 << 10);
        assertEquals(
                BlockException.Kind.NO_SPACE,
                assertThrows(BlockException.class, () -> write("guest", last, 2))
                        .kind());

        run(
                "blockdev-reopen",
                "{'options': [{'node-name': 'disk', 'driver': 'qcow2', %s}]}".formatted(image.formatted("")));
        assertEquals(1, read("guest", last));
        write("guest", last, 2);
        assertEquals(2, read("guest", last));
    }
}
