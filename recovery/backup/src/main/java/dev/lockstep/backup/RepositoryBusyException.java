package dev.lockstep.backup;

import java.io.IOException;
/// Another command or host is using the repository. Nothing is damaged, and the operation can be repeated later.

public final class RepositoryBusyException extends IOException {
    private static final long serialVersionUID = 1L;

    private RepositoryBusyException(String message) {
        super(message);
    }

    static RepositoryBusyException inUse(Object repository) {
        return new RepositoryBusyException(
                "the repository %s is in use by another backup command; try again when it has finished"
                        .formatted(repository));
    }

    static RepositoryBusyException takenOver(Object repository) {
        return new RepositoryBusyException(
                "another backup command has taken over the repository %s. The listed backups are intact; try again when it has finished"
                        .formatted(repository));
    }
}
