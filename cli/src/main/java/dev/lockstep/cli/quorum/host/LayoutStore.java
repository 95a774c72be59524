package dev.lockstep.cli.quorum.host;

import dev.lockstep.block.AtomicFile;
import dev.lockstep.block.FileCalls;
import dev.lockstep.block.file.FileErrors;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.concurrent.locks.ReentrantLock;
import java.util.function.UnaryOperator;

/// This host's copy of the [Layout]. A change is durable before it is visible. Thread-safe.
final class LayoutStore {
    private final Path file;
    private final Runnable listener;

    /// Guards changes of `layout`, and is held while the file is written.
    private final ReentrantLock lock = new ReentrantLock();

    private volatile Layout layout;

    /// @param listener runs after each change
    LayoutStore(Path file, Runnable listener) throws IOException {
        this.file = file;
        this.listener = listener;
        try {
            layout = Layout.parse(FileCalls.call(() -> Files.readString(file)));
        } catch (IOException e) {
            throw new IOException(
                    "cannot read the quorum's layout %s: %s. Copy that file from another host of the quorum, or remove the configuration and create the quorum again, which keeps the data"
                            .formatted(file, FileErrors.describe(e)),
                    e);
        }
    }

    Layout get() {
        return layout;
    }

    /// Adopts another host's layout if it is newer.
    void merge(Layout theirs) throws IOException {
        Layout _ = change(ours -> theirs.isNewerThan(ours) ? theirs : ours);
    }

    /// Changes the layout, unless the term of `expected` has ended.
    Layout changeInTerm(Layout expected, UnaryOperator<Layout> change) throws IOException {
        lock.lock();
        try {
            if (!layout.hasTermOf(expected)) {
                throw new IOException("%s has taken the quorum over meanwhile".formatted(layout.server()));
            }
            return change(change);
        } finally {
            lock.unlock();
        }
    }

    private Layout change(UnaryOperator<Layout> change) throws IOException {
        lock.lock();
        try {
            Layout next = change.apply(layout);
            if (!next.equals(layout)) {
                AtomicFile.replace(file, next.text());
                layout = next;
                listener.run();
            }
            return next;
        } finally {
            lock.unlock();
        }
    }
}
