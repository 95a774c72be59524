package dev.lockstep.cli.img;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.copy.DeviceCopy;
import dev.lockstep.block.http.HttpDevice;
import dev.lockstep.block.posix.DelayedExit;
import dev.lockstep.cli.common.Failure;
import dev.lockstep.image.NewFile.Undoing;
import java.io.IOException;
import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;

/// Defers Ctrl-C and SIGTERM while it is open. A signal requests cancellation, and the process exits when this is
/// closed, so that a partial result can be deleted. If the command's I/O hangs, this class deletes it.
public final class Interruption implements AutoCloseable {
    private volatile boolean asked;
    private volatile Runnable stop = () -> {};
    private final List<Undoing> undoings = new CopyOnWriteArrayList<>();
    private final DelayedExit exit = new DelayedExit(DelayedExit.STOP_TIMEOUT, this::cancel, this::abandon);

    /// Registers the cancellation action. Runs it immediately if a signal has already arrived.
    public void stops(Runnable action) {
        stop = action;
        if (asked) {
            action.run();
        }
    }

    /// Runs a copy, which a signal cancels.
    public void run(DeviceCopy copy) throws BlockException {
        stops(() -> copy.cancel(failure()));
        copy.run();
    }

    /// Fails if a signal has arrived.
    void check() throws BlockException {
        if (asked) {
            throw failure();
        }
    }

    static BlockException failure() {
        return new BlockException(Kind.GONE, "it was interrupted");
    }

    /// Registers an action that deletes a part of a new target when the command does not stop in time.
    void discards(Undoing action) {
        undoings.add(action);
    }

    /// Forgets those actions, because the target is complete.
    void keepsTarget() {
        undoings.clear();
    }

    private void cancel() {
        asked = true;
        stop.run();
        HttpDevice.beginExit();
    }

    private void abandon() {
        try {
            for (Undoing undoing : undoings) {
                undoing.run();
            }
        } catch (IOException e) {
            System.err.println("lockstep: cannot delete the incomplete target: " + Failure.sentence(e));
        }
    }

    @Override
    public void close() {
        exit.close();
    }
}
