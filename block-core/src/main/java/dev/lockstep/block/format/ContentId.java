package dev.lockstep.block.format;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.graph.Node;
import java.util.concurrent.Semaphore;

/// The ID by which a differencing image recognises its [Parent]. It changes before the parent's first write.
///
/// A commit does not change what the child shows, and the child has the only complete copy until the commit ends. A
/// commit therefore postpones the change, so that the chain still opens after a failure or a crash. Thread-safe.
public final class ContentId {
    private final Update change;
    private final Update adoptParent;

    /// Admits one caller at a time to the header, which all writes must wait for. Guards: `postponed`, `due`.
    private final Semaphore turn = new Semaphore(1);

    private boolean postponed;

    /// Whether the image has been written under its old ID.
    private boolean due;

    private volatile boolean writable;

    /// An image that has such an ID.
    public interface Owner {
        ContentId contentId();
    }

    /// A durable update of the image's header.
    public interface Update {
        void run() throws BlockException;
    }

    /// Creates the ID of an open image.
    ///
    /// @param change gives the image a new ID
    /// @param adoptParent records the current ID of the image's parent
    public ContentId(Update change, Update adoptParent) {
        this.change = change;
        this.adoptParent = adoptParent;
    }

    /// Returns the ID of `parent` if `child` records it, and otherwise an ID without effect.
    public static ContentId between(Node child, Node parent) {
        return parent.bare() instanceof Owner owner && child.driver().equals(parent.driver())
                ? owner.contentId()
                : new ContentId(() -> {}, () -> {});
    }

    /// Returns whether [#beforeWrite] has nothing left to do.
    public boolean isWritable() {
        return writable;
    }

    /// Changes the ID, unless that has been done or is postponed.
    public void beforeWrite() throws BlockException {
        if (writable) {
            return;
        }
        turn.acquireUninterruptibly();
        try {
            if (!writable) {
                if (!postponed) {
                    change.run();
                }
                due = postponed;
                writable = true;
            }
        } finally {
            turn.release();
        }
    }

    /// Sets whether a commit is writing to the image. After a failed commit, the ID is unchanged until the next write.
    public void setPostponed(boolean value) {
        turn.acquireUninterruptibly();
        postponed = value;
        if (due && !value) {
            writable = false;
        }
        turn.release();
    }

    /// Makes the postponed change, once the commit is durable. Other children of the image then no longer open.
    public void completeCommit() throws BlockException {
        turn.acquireUninterruptibly();
        try {
            postponed = false;
            if (due) {
                change.run();
                due = false;
            }
        } finally {
            turn.release();
        }
    }

    /// Records the new ID of the parent into which this writable image has been committed.
    public void adoptParent() throws BlockException {
        adoptParent.run();
    }
}
