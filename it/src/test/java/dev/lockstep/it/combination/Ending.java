package dev.lockstep.it.combination;

import static dev.lockstep.it.combination.Dimension.STORAGE;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.nio.file.Path;
import java.util.List;

/// How the servers of a case end. A power cut follows each ending.
enum Ending {
    QUIT,
    SIGTERM,
    /// The file system fills up, and the servers are stopped.
    FULL_DISK,
    /// The drive fails write-back for a while, and the servers are stopped.
    FAILED_FLUSH,
    POWER_CUT;

    /// Ends the stack, and marks in each guest's model what must be durable now.
    void apply(Stack stack) throws Exception {
        Scenario scenario = stack.scenario;
        Drive drive = scenario.drive;
        List<Guest> guests = stack.guests();
        boolean keepsEverything = switch (this) {
            case QUIT, SIGTERM -> {
                assertTrue(stack.stop(this == QUIT), "the stop has failed");
                yield true;
            }
            case FULL_DISK -> {
                drive.fill(4096 << scenario.random.nextInt(9));
                guests.forEach(Guest::workDespiteErrors);
                // A device on a full drive is a thin volume, which fails only at write-back.
                yield stack.stop(false) || !scenario.chosen.is(STORAGE, "used-device");
            }
            case FAILED_FLUSH -> {
                drive.exhaustPool();
                guests.forEach(Guest::workDespiteErrors);
                guests.forEach(Guest::tryFlush);
                drive.extendPool();
                yield stack.stop(false);
            }
            case POWER_CUT -> {
                for (Path file : scenario.storage.files()) {
                    drive.writeBackSome(file, scenario.random);
                }
                drive.commitJournal();
                yield false;
            }
        };
        scenario.hasFaultReachedGuest = guests.stream().anyMatch(it -> it.hasSeenFault);
        if (keepsEverything) {
            guests.forEach(it -> it.model.flush());
        }
    }
}
