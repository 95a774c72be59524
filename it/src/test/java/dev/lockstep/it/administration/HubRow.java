package dev.lockstep.it.administration;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.util.List;

/// A hub, whose machine's guest keeps writing while the hub is stopped.
final class HubRow extends ProtectionRow {
    @Override
    List<String> administeredNames() {
        return List.of("hub");
    }

    @Override
    void stop() {
        super.stop();
        try {
            write();
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
    }

    /// The agent fills the blank hub.
    @Override
    void replaceWithBlank(Site site) {
        restart(site::empty);
        points.clear();
    }

    @Override
    void renumber() {
        restart(() -> {
            agent().signalStop();
            agent().awaitStop();
            hub().renumber();
        });
    }

    @Override
    void installLargerDrive() {
        restart(hub()::moveToLargerFileSystem);
    }
}
