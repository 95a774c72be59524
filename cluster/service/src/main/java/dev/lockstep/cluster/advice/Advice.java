package dev.lockstep.cluster.advice;

import dev.lockstep.block.text.ShellWords;
import org.jspecify.annotations.Nullable;

/// An action that solves a problem, with its objects.
///
/// @param action a word such as `start-host`, `recover-volume` or `wait`; `other` if only the message describes it
/// @param host the host to act on; null if there is none
/// @param volume the volume to act on; null if there is none
/// @param guest the guest to act on; null if there is none
/// @param item the name of a snapshot, the kind of a schedule, a path or a catalog key; null if there is none
/// @param force whether the command needs `--force`
/// @param losesData whether the action may lose data
/// @param driveClass the class that an added drive needs; null if any will do
public record Advice(
        Action action,
        @Nullable String host,
        @Nullable String volume,
        @Nullable String guest,
        @Nullable String item,
        boolean force,
        boolean losesData,
        @Nullable String driveClass) {
    public static final Advice WAIT = to(Action.WAIT);
    public static final Advice OTHER = to(Action.OTHER);

    /// Returns advice without objects.
    public static Advice to(Action action) {
        return new Advice(action, null, null, null, null, false, false, null);
    }

    public Advice onHost(String name) {
        return new Advice(action, name, volume, guest, item, force, losesData, driveClass);
    }

    public Advice onVolume(String name) {
        return new Advice(action, host, name, guest, item, force, losesData, driveClass);
    }

    public Advice onGuest(String name) {
        return new Advice(action, host, volume, name, item, force, losesData, driveClass);
    }

    public Advice onItem(String name) {
        return new Advice(action, host, volume, guest, name, force, losesData, driveClass);
    }

    public Advice withForce(boolean needed) {
        return new Advice(action, host, volume, guest, item, needed, losesData, driveClass);
    }

    public Advice withLoss(boolean possible) {
        return new Advice(action, host, volume, guest, item, force, possible, driveClass);
    }

    /// Returns the advice for a class of drives, which is empty for any.
    public Advice withDriveClass(String name) {
        return new Advice(action, host, volume, guest, item, force, losesData, name.isEmpty() ? null : name);
    }

    /// Returns the command in backquotes, for a message; empty if the action is not a command.
    public String command() {
        String arguments = action.command
                .replace("{host}", String.valueOf(host))
                .replace("{volume}", String.valueOf(volume))
                .replace("{item}", ShellWords.quoted(String.valueOf(item)));
        return arguments.isEmpty() ? "" : "`lockstep %s%s`".formatted(arguments, force ? " --force" : "");
    }

    /// Returns a note that has only this advice.
    public Note note(String text) {
        return Note.of(text, this);
    }
}
