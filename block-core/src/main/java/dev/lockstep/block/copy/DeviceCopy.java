package dev.lockstep.block.copy;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.CopyBuffers;
import dev.lockstep.block.Pending;
import dev.lockstep.block.copy.ChunkIterator.Content;
import dev.lockstep.block.copy.ChunkIterator.Piece;
import dev.lockstep.block.copy.CopyControl.Side;
import dev.lockstep.block.copy.Sink.Put;
import dev.lockstep.block.graph.Gate;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.ArrayDeque;
import java.util.Deque;
import java.util.List;
import java.util.Objects;
import org.jspecify.annotations.Nullable;

/// Copies the first bytes of a device to a target that is large enough. Concurrent writes to the source may or may
/// not be copied.
public final class DeviceCopy {
    private final Gate source;
    private final Sink sink;
    private final SparseSink sparse;
    private final CopyOptions options;
    private final ChunkIterator walk;
    private final Workers workers;
    private final WriteOrder order;
    private final QueueDepths lanes;
    private final ProgressWatermark frontier = new ProgressWatermark();
    private final CopyControl control;

    /// Prepares a copy of the first `length` bytes to a gate.
    public DeviceCopy(Gate source, Gate target, long length, CopyOptions options) {
        this(source, Sink.of(target, options), length, options);
    }

    /// Prepares a copy to a [Sink].
    public DeviceCopy(Gate source, Sink sink, long length, CopyOptions options) {
        this(source, sink, length, options, CopyControl.NONE);
    }

    /// Prepares a copy to a [Sink] under a [CopyControl].
    public DeviceCopy(Gate source, Sink sink, long length, CopyOptions options, CopyControl control) {
        this.source = source;
        this.control = control;
        this.options = options;
        this.sink = sink;
        sparse = new SparseSink(sink, options.allocate() ? 0 : options.sparseBytes());
        walk = new ChunkIterator(source, length, options);
        order = new WriteOrder(sink.isOrdered() ? options.affordableWorkers(1) : 1);
        lanes = QueueDepths.of(options.affordableWorkers(1), source, sink);
        workers = new Workers(lanes.count(), control.workersPerCore(), Lane::new);
    }

    /// Runs the copy, without a final flush. Call it once.
    ///
    /// @throws BlockException on an I/O error; the target's content is then undefined
    public void run() throws BlockException {
        workers.run();
    }

    /// Makes [#run] throw `cause` soon.
    public void cancel(BlockException cause) {
        workers.stop(cause);
    }

    /// The offset up to which the copy is complete.
    public long doneBytes() {
        return frontier.reached().position();
    }

    /// How many of the [#doneBytes] were skipped because they were not selected.
    public long leftOutBytes() {
        return frontier.reached().leftOut();
    }

    /// Waits for the control's permission and returns the next chunk.
    private @Nullable Piece next() throws BlockException {
        int most = options.requestBytes();
        control.await(most);
        long copied = 0;
        try {
            Piece piece = take();
            copied = piece != null && piece.content() == Content.DATA ? piece.length() : 0;
            return piece;
        } finally {
            control.giveBack(most - copied);
        }
    }

    private @Nullable Piece take() throws BlockException {
        while (true) {
            try {
                return walk.next();
            } catch (BlockException e) {
                if (!control.repeats(Side.SOURCE, e)) {
                    throw e;
                }
            }
        }
    }

    /// The requests that one worker has in flight, in order: started reads, and writes that it has not awaited yet.
    private final class Lane implements Workers.Work {
        private final Deque<Request> free = new ArrayDeque<>();
        private final Deque<Request> reading = new ArrayDeque<>();
        private final Deque<Request> writing = new ArrayDeque<>();

        Lane() {
            control.join();
        }

        @Override
        public boolean step() throws IOException {
            if (control.isHeld()) {
                finish(0);
            }
            while (reading.isEmpty() || (reading.size() < lanes.reads() && !control.isHeld())) {
                Piece piece = next();
                if (piece == null) {
                    break;
                }
                Request fresh = free.isEmpty() ? new Request() : free.pop();
                reading.add(fresh);
                fresh.begin(piece);
            }
            Request request = reading.poll();
            if (request != null) {
                writing.add(request);
                if (!request.write()) {
                    return false;
                }
            }
            finish(request == null ? 0 : lanes.writes());
            return request != null;
        }

        /// Waits until at most `pending` writes are in flight.
        private void finish(int pending) throws IOException {
            while (writing.size() > pending) {
                writing.element().finish();
                free.push(writing.remove());
            }
        }

        /// Releases the workers that wait for the turn of a chunk that could not be read.
        @Override
        public void end() {
            if (!reading.isEmpty()) {
                order.end();
            }
            reading.forEach(Request::awaitIdle);
            writing.forEach(Request::awaitIdle);
            control.leave();
        }
    }

    /// One chunk in transit, with a buffer that is reused for later chunks.
    private final class Request {
        private final Deque<Pending> pending = new ArrayDeque<>();
        private @Nullable ByteBuffer buffer;
        private @Nullable Piece piece;
        private List<Put> puts = List.of();

        /// Starts the read, if the source is asynchronous.
        void begin(Piece next) throws BlockException {
            piece = next;
            if (next.content() == Content.DATA && source.beginsRequests()) {
                pending.add(source.startRead(next.offset(), target(next)));
            }
        }

        private ByteBuffer target(Piece data) {
            if (buffer == null || buffer.capacity() < data.length()) {
                // Many resyncs consist of one short piece.
                buffer = CopyBuffers.allocate(buffer == null ? (int) data.length() : options.requestBytes());
            }
            return buffer.clear().limit((int) data.length());
        }

        /// Waits for this chunk's turn and starts its write.
        ///
        /// @return false if the copy has ended before that turn
        boolean write() throws IOException {
            Piece data = Objects.requireNonNull(piece);
            boolean passed = false;
            try {
                puts = put(data);
                if (!order.await(data.number())) {
                    return false;
                }
                place();
                passed = true;
                order.pass(data.number());
                begin();
                return true;
            } finally {
                if (!passed) {
                    order.end();
                }
            }
        }

        private List<Put> put(Piece data) throws IOException {
            return switch (data.content()) {
                case DATA -> read(data) ? sparse.begin(data.offset(), bytes()) : List.of();
                case ZERO -> List.of(sink.beginZero(data.offset(), data.length()));
                case LEFT_OUT -> List.of();
            };
        }

        /// The data that was read, which is valid until the write has finished.
        private ByteBuffer bytes() {
            return Objects.requireNonNull(buffer).duplicate().rewind();
        }

        /// @return false if the chunk could not be read and is skipped
        private boolean read(Piece data) throws BlockException {
            try {
                readOnce(data);
                return true;
            } catch (BlockException e) {
                BlockException cause = e;
                while (control.repeats(Side.SOURCE, cause)) {
                    try {
                        source.read(data.offset(), target(data));
                        return true;
                    } catch (BlockException again) {
                        cause = again;
                    }
                }
                return false;
            }
        }

        /// Tries a non-blocking read first, which avoids a thread switch for cached data.
        private void readOnce(Piece data) throws BlockException {
            if (!pending.isEmpty()) {
                pending.remove().await();
                return;
            }
            ByteBuffer bytes = target(data);
            if (!source.readNow(data.offset(), bytes)) {
                source.read(data.offset(), bytes);
            }
        }

        private void place() throws IOException {
            try {
                for (Put put : puts) {
                    put.place();
                }
            } catch (BlockException e) {
                writeAgain(e);
                close();
            }
        }

        private void begin() throws IOException {
            try {
                for (Put put : puts) {
                    pending.add(put.write());
                }
            } catch (BlockException e) {
                writeAgain(e);
            }
        }

        /// Waits for the write.
        void finish() throws IOException {
            while (!pending.isEmpty()) {
                try {
                    pending.remove().await();
                } catch (BlockException e) {
                    writeAgain(e);
                }
            }
            close();
            frontier.done(Objects.requireNonNull(piece));
        }

        /// Rewrites the whole chunk after part of it failed, if the control asks for a retry.
        private void writeAgain(BlockException failure) throws IOException {
            Piece data = Objects.requireNonNull(piece);
            BlockException cause = failure;
            while (control.repeats(Side.TARGET, cause)) {
                try {
                    if (data.zero()) {
                        sink.zero(data.offset(), data.length());
                    } else {
                        sparse.put(data.offset(), bytes());
                    }
                    return;
                } catch (BlockException e) {
                    cause = e;
                }
            }
        }

        /// Waits until no request uses the buffer.
        void awaitIdle() {
            while (!pending.isEmpty()) {
                try {
                    pending.remove().await();
                } catch (BlockException _) {
                    // The copy has failed already.
                }
            }
            close();
        }

        private void close() {
            puts.forEach(Put::close);
            puts = List.of();
        }
    }
}
