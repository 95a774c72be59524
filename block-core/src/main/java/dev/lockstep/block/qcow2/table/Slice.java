package dev.lockstep.block.qcow2.table;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.format.HostFile;
import java.lang.invoke.MethodHandles;
import java.lang.invoke.VarHandle;
import java.nio.ByteBuffer;
import java.util.concurrent.CountDownLatch;
import org.jspecify.annotations.Nullable;

/// A cached part of an L2 table. Words are read without a lock, and changed one at a time under the
/// lock of [Mappings].
final class Slice {
    private static final VarHandle WORD = MethodHandles.arrayElementVarHandle(long[].class);

    private final long number;
    private final long[] words;
    private final CountDownLatch loading = new CountDownLatch(1);
    private volatile int changes;
    private volatile boolean loaded;
    private volatile @Nullable BlockException failure;

    /// Whether it was accessed since the last eviction scan. Races are harmless.
    private boolean used = true;

    /// Whether the slice differs from the file. Guarded by the lock of [Mappings].
    private boolean dirty;

    /// Whether a commit, which may fail, is about to write the slice. Guarded by the lock of [Mappings].
    private boolean committing;

    Slice(long number, int words) {
        this.number = number;
        this.words = new long[words];
    }

    /// Returns the slice's index in the disk.
    long number() {
        return number;
    }

    /// Returns the encoded slice. The caller holds the lock of [Mappings].
    ByteBuffer copy() {
        return HostFile.bytes(words);
    }

    /// Returns one word. To read an extended entry, compare [#changes] before and after.
    long word(int index) {
        return (long) WORD.getVolatile(words, index);
    }

    /// Returns the sequence counter, which is odd while an extended entry is being changed.
    int changes() {
        return changes;
    }

    void word(int index, long value) {
        WORD.setVolatile(words, index, value);
    }

    /// Changes two words that belong together. Called with the lock of [Mappings].
    void words(int index, long first, long second) {
        int before = changes;
        changes = before + 1;
        word(index, first);
        word(index + 1, second);
        changes = before + 2;
    }

    boolean isLoaded() {
        return loaded;
    }

    /// Sets the contents read from the file. Called once.
    void load(long[] content) {
        System.arraycopy(content, 0, words, 0, words.length);
        loaded = true;
        loading.countDown();
    }

    /// Reports a failed read to the waiting threads.
    void fail(BlockException cause) {
        failure = cause;
        loading.countDown();
    }

    void awaitLoaded() throws BlockException {
        boolean interrupted = false;
        while (loading.getCount() > 0) {
            try {
                loading.await();
            } catch (InterruptedException _) {
                interrupted = true;
            }
        }
        if (interrupted) {
            Thread.currentThread().interrupt();
        }
        BlockException cause = failure;
        if (cause != null) {
            throw cause.again();
        }
    }

    void use() {
        if (!used) {
            used = true;
        }
    }

    /// Returns and clears the accessed flag.
    boolean takeUsed() {
        boolean was = used;
        used = false;
        return was;
    }

    boolean isDirty() {
        return dirty;
    }

    void dirty(boolean value) {
        dirty = value;
    }

    void committing(boolean value) {
        committing = value;
    }

    boolean canGo() {
        return loaded && !dirty && !committing;
    }
}
