package dev.lockstep.it.administration;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.util.Arrays;
import java.util.List;

/// The source host of a machine that a hub protects.
final class AgentRow extends ProtectionRow {
    @Override
    List<String> administeredNames() {
        return List.of("agent");
    }

    @Override
    String objection(Column column) {
        return column == Column.NEW_ADDRESS
                ? "the agent only connects to the hub, and neither end is given or stores the agent's address"
                : "";
    }

    @Override
    void create(Column column) throws IOException {
        if (column == Column.LARGER_DRIVE) {
            agent().createDevice(agent().image(), expected);
            start();
        } else {
            super.create(column);
        }
    }

    /// The blank disk waits for consent, and the hub keeps its data. The true disk resumes when it is put back.
    @Override
    void replaceWithBlank(Site site) throws IOException {
        restart(() -> {
            site.empty();
            site.createFile(site.image(), new byte[SIZE]);
        });
        eventually(() -> assertTrue(
                machine().toString().contains("hub accept"), () -> machine().toString()));
        assertArrayEquals(expected, readPoint(""), "the newest recovery point");
        checkPoints();
        stop();
        site.putBack();
        start();
    }

    /// The disk is copied to a larger block device, and so grows. The agent keeps its state directory.
    @Override
    void installLargerDrive() {
        restart(() -> {
            expected = Arrays.copyOf(expected, LARGER_SIZE);
            agent().createDevice(agent().image(), expected);
        });
    }
}
