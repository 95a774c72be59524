package dev.lockstep.block.copy;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.CopyBuffers;
import dev.lockstep.block.Pending;
import dev.lockstep.block.copy.CopyControl.Side;
import dev.lockstep.block.copy.Sink.Put;
import dev.lockstep.block.copy.Walk.Content;
import dev.lockstep.block.copy.Walk.Piece;
import dev.lockstep.block.graph.Gate;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.ArrayDeque;
import java.util.Deque;
import java.util.List;
import java.util.Objects;
import org.jspecify.annotations.Nullable;

/// Copies the beginning of one device to another, which has room for it. What the source's other
/// users write meanwhile may or may not be copied.
public final class DeviceCopy {
    private final Gate source;
    private final Sink sink;
    private final SparseSink sparse;
    private final CopyOptions options;
    private final Walk walk;
    private final Workers workers;
    private final WriteOrder order;
    private final Lanes lanes;
    private final Frontier frontier = new Frontier();
    private final CopyControl control;

    /// A copy of the first `length` bytes, which [#run] makes once.
    public DeviceCopy(Gate source, Gate target, long length, CopyOptions options) {
        this(source, Sink.of(target, options), length, options);
    }

    /// The same to where bytes are treated in another way.
    public DeviceCopy(Gate source, Sink sink, long length, CopyOptions options) {
        this(source, sink, length, options, CopyControl.NONE);
    }

    /// The same with somebody who has a say in it.
    public DeviceCopy(Gate source, Sink sink, long length, CopyOptions options, CopyControl control) {
        this.source = source;
        this.control = control;
        this.options = options;
        this.sink = sink;
        sparse = new SparseSink(sink, options.allocate() ? 0 : options.sparseBytes());
        walk = new Walk(source, length, options);
        order = new WriteOrder(sink.isOrdered() ? options.workers() : 1);
        lanes = Lanes.of(options.workers(), source, sink);
        workers = new Workers(lanes.count(), control.workersPerCore(), Lane::new);
    }

    /// Copies. It does not flush.
    ///
    /// @throws BlockException if anything could not be read or written; the target is then no copy
    ///     of anything
    public void run() throws BlockException {
        workers.run();
    }

    /// Ends the copy soon; [#run] throws the cause.
    public void cancel(BlockException cause) {
        workers.stop(cause);
    }

    /// Up to where all is dealt with.
    public long doneBytes() {
        return frontier.reached().position();
    }

    /// How much of that was not to be copied.
    public long leftOutBytes() {
        return frontier.reached().leftOut();
    }

    /// The next piece, when its turn has come.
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

    /// What one worker has under way, in the order of positions: reads that were begun, and writes
    /// whose end is still to be awaited.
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

        /// Has no more than so many writes under way.
        private void finish(int pending) throws IOException {
            while (writing.size() > pending) {
                writing.element().finish();
                free.push(writing.remove());
            }
        }

        /// Those who wait for the turn of a piece that could not even be read wait no longer.
        @Override
        public void end() {
            if (!reading.isEmpty()) {
                order.end();
            }
            reading.forEach(Request::giveUp);
            writing.forEach(Request::giveUp);
            control.leave();
        }
    }

    /// A piece on its way from the source to the sink, in a buffer that the next one uses again.
    private final class Request {
        private final Deque<Pending> pending = new ArrayDeque<>();
        private @Nullable ByteBuffer buffer;
        private @Nullable Piece piece;
        private List<Put> puts = List.of();

        /// Begins to read where the source can do that.
        void begin(Piece next) throws BlockException {
            piece = next;
            if (next.content() == Content.DATA && source.beginsRequests()) {
                pending.add(source.startRead(next.offset(), target(next)));
            }
        }

        private ByteBuffer target(Piece data) {
            if (buffer == null) {
                buffer = CopyBuffers.allocate(options.requestBytes());
            }
            return buffer.clear().limit((int) data.length());
        }

        /// Writes, or begins to, when it is this piece's turn.
        ///
        /// @return false if that will never be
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

        /// What was read, which stays there until it is written.
        private ByteBuffer bytes() {
            return Objects.requireNonNull(buffer).duplicate().rewind();
        }

        /// @return whether it was; otherwise it is to be left out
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

        /// What is in the page cache is read here, which costs no other thread.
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

        /// Waits until it is written.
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

        /// Writes the whole piece after a part of it has failed, if that is wanted.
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

        /// Waits until nobody uses the buffer.
        void giveUp() {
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
