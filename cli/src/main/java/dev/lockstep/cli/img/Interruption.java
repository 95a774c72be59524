package dev.lockstep.cli.img;

import dev.lockstep.block.http.HttpDevice;
import dev.lockstep.block.posix.DelayedExit;
import dev.lockstep.cli.common.Failure;
import dev.lockstep.image.NewFile.Undoing;
import java.io.IOException;

/// Defers Ctrl-C and SIGTERM while it is open. A signal requests cancellation, and the process exits when this is
/// closed, so that a partial result can be deleted. If the command's I/O hangs, this class deletes it.
final class Interruption implements AutoCloseable {
    private volatile boolean asked;
    private volatile Runnable stop = () -> {};
    private volatile Undoing undoing = () -> {};
    private final DelayedExit exit = new DelayedExit(DelayedExit.STOP_TIMEOUT, this::cancel, this::abandon);

    /// Registers the cancellation action. Runs it immediately if a signal has already arrived.
    void stops(Runnable action) {
        stop = action;
        if (asked) {
            action.run();
        }
    }

    /// Registers the action that deletes a new target when the command does not stop in time.
    void discards(Undoing action) {
        undoing = action;
    }

    private void cancel() {
        asked = true;
        stop.run();
        HttpDevice.beginExit();
    }

    private void abandon() {
        try {
            undoing.run();
        } catch (IOException e) {
            System.err.println("lockstep: cannot delete the incomplete target: " + Failure.sentence(e));
        }
    }

    @Override
    public void close() {
        exit.close();
    }
}
