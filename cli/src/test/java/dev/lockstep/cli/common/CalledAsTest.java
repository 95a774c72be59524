package dev.lockstep.cli.common;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;

import org.junit.jupiter.api.Test;

class CalledAsTest {
    private static final CalledAs LOCKSTEP = new CalledAs("lockstep");
    private static final CalledAs QEMU_IMG = new CalledAs("qemu-img");

    @Test
    void a_qemu_name_implies_a_command() {
        assertArrayEquals(new String[] {"img", "info"}, QEMU_IMG.commandLine("info"));
        assertArrayEquals(new String[] {"img", "info"}, LOCKSTEP.commandLine("img", "info"));
    }

    @Test
    void errors_are_translated_under_a_qemu_name() {
        String[][] lines = {
            {
                "lockstep img info: cannot open a b.raw: No such file or directory",
                "qemu-img: Could not open 'a b.raw': No such file or directory"
            },
            {
                "lockstep nbd: cannot open /x for writing: Permission denied",
                "qemu-nbd: Could not open '/x': Permission denied"
            },
            {
                "lockstep img resize: Failed to get shared \"write\" lock on /x: stop it",
                "qemu-img: Could not open '/x': Failed to get shared \"write\" lock\n"
                        + "Is another process using the image [/x]?"
            },
            {
                "lockstep io: x is damaged: 'lockstep img check -r all' may repair it",
                "qemu-io: x is damaged: 'qemu-img check -r all' may repair it"
            }
        };
        for (String[] line : lines) {
            assertEquals(line[1], QEMU_IMG.translate(line[0]));
            assertEquals(line[0], LOCKSTEP.translate(line[0]));
        }
    }
}
