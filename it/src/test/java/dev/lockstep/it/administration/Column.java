package dev.lockstep.it.administration;

import java.io.IOException;
import java.util.List;
import java.util.function.Consumer;

/// What the operator does. Only [#BLANK] may pass `--force`, `--prefer`, `--same-disk` or `accept`, and only where
/// the manual demands it.
enum Column {
    /// The previous release has set the installation up.
    UPGRADE(Scope.ALL),
    /// Root has set the installation up on the service's files, and later runs commands and the servers by hand.
    ROOT(Scope.ALL),
    RESTART(Scope.ALL),
    REBOOT(Scope.ALL),
    /// Copies the files to another path, and keeps the originals.
    CP_A(Scope.ALL_AND_FIRST),
    /// Copies the files to another path without their times, and deletes the originals.
    CP_R(Scope.ALL_AND_FIRST),
    /// Replaces the files by copies under the same path.
    RSYNC(Scope.ALL_AND_FIRST),
    MV(Scope.ALL_AND_FIRST),
    TOUCH(Scope.ALL_AND_FIRST),
    CHOWN(Scope.ALL),
    BLANK(Scope.EACH),
    NEW_ADDRESS(Scope.ALL),
    LARGER_DRIVE(Scope.ALL);

    /// The sites to which a column is applied, in one cell each.
    enum Scope {
        ALL,
        ALL_AND_FIRST,
        EACH
    }

    final Scope scope;

    Column(Scope scope) {
        this.scope = scope;
    }

    /// Returns whether the cell can continue with the installation of another cell, and leaves one for the next.
    boolean sharesSetUp() {
        return this != UPGRADE && this != ROOT && this != LARGER_DRIVE;
    }

    /// Returns the account that sets the installation up.
    Account founder() {
        return switch (this) {
            case UPGRADE -> Account.PREVIOUS_RELEASE;
            case ROOT -> Account.ROOT;
            default -> Account.SERVICE;
        };
    }

    /// Administers some sites of a running installation, and leaves it running.
    void apply(Row row, List<Site> sites) throws IOException {
        Consumer<Consumer<Site>> whileStopped = action -> row.restart(() -> sites.forEach(action));
        switch (this) {
            case UPGRADE -> whileStopped.accept(it -> it.account = Account.SERVICE);
            case ROOT -> {
                whileStopped.accept(it -> it.account = Account.SERVICE);
                row.check();
                row.runCommandsAsRoot();
                whileStopped.accept(it -> it.account = Account.ROOT);
                row.check();
                whileStopped.accept(it -> it.account = Account.SERVICE);
            }
            case RESTART -> whileStopped.accept(_ -> {});
            case REBOOT -> whileStopped.accept(Site::reboot);
            case CP_A -> whileStopped.accept(it -> it.relocate("cp -a $old $new"));
            case CP_R ->
                whileStopped.accept(
                        it -> it.relocate("install -d -o $user -g $user $new; $service cp -r $old/. $new; rm -r $old"));
            case RSYNC -> whileStopped.accept(it -> it.change("rsync -aS $old/ $new; rm -r $old; mv $new $old"));
            case MV -> whileStopped.accept(it -> it.relocate("mv $old $new"));
            case TOUCH -> whileStopped.accept(it -> it.change("find $old -exec touch {} +"));
            case CHOWN -> whileStopped.accept(Site::changeOwner);
            case BLANK -> row.replaceWithBlank(sites.getFirst());
            case NEW_ADDRESS -> row.renumber();
            case LARGER_DRIVE -> row.installLargerDrive();
        }
    }
}
