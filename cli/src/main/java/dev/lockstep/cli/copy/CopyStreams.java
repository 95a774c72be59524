package dev.lockstep.cli.copy;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import dev.lockstep.block.DirectorySync;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.copy.CopyControl;
import dev.lockstep.block.copy.CopyOptions;
import dev.lockstep.block.copy.Sink;
import dev.lockstep.block.copy.StreamCopy;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.job.WriteBehind;
import dev.lockstep.block.posix.Libc;
import dev.lockstep.cli.common.CopyProgress;
import dev.lockstep.cli.copy.CopyPlace.Opened;
import java.io.FileDescriptor;
import java.io.FileInputStream;
import java.io.FileOutputStream;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.channels.ClosedChannelException;
import java.nio.channels.FileChannel;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.util.Objects;
import org.jspecify.annotations.Nullable;

/// Copies sequentially on the calling thread, when the source or the destination is a pipe.
///
/// @param progress as for [CopyProgress#start]
/// @param flush whether a seekable destination is flushed
record CopyStreams(CopyOptions options, @Nullable String progress, boolean flush) {
    private static final long GROWTH_BYTES = 256 << 20;
    private static final Path STANDARD_OUTPUT = Path.of("/proc/self/fd/1");
    private static final int SYNC_FILE_RANGE_WRITE = 2;

    /// Copies any source to a pipe, or to the file that standard output is open on.
    void write(CopyPlace from, CopyPlace.Stream to) throws IOException, InterruptedException {
        boolean isFile = to.isStandard() && CopyPlace.parse(STANDARD_OUTPUT.toString()) instanceof CopyPlace.Local;
        StreamCopy copy = new StreamCopy(
                options,
                isFile && flush
                        ? new WriteBehind(() -> Libc.call("sync_file_range", 1, 0, 0, SYNC_FILE_RANGE_WRITE))
                        : CopyControl.NONE);
        try (FileChannel input = from instanceof CopyPlace.Stream stream ? input(stream) : null;
                Opened source = input == null ? CopyPlace.openSource(from, 1) : null;
                FileChannel output = output(to)) {
            try {
                if (source != null) {
                    runWithProgress(copy, source.length(), () -> copy.write(source.gate(), source.length(), output));
                } else {
                    runWithProgress(copy, 0, () -> copy.read(Objects.requireNonNull(input), inOrder(output)));
                }
            } catch (IOException e) {
                throw new IOException(e.getMessage() + "; the copy is incomplete", e);
            }
            if (isFile) {
                finishStandardOutput(output);
            }
        }
    }

    /// Flushes a standard output that is a file or a block device, and reports its late errors.
    private void finishStandardOutput(FileChannel output) throws IOException {
        if (flush) {
            output.force(false);
            // The shell may have created the file.
            DirectorySync.parentIfReadable(Files.readSymbolicLink(STANDARD_OUTPUT));
        }
        // The JDK replaces this descriptor instead of closing it, which drops the error.
        if (Libc.call("close", Libc.call("dup", 1)) != 0) {
            throw new IOException(
                    "cannot close standard output, so the copy is incomplete; check the free space and the quota");
        }
    }

    private interface Action {
        void run() throws IOException;
    }

    private void runWithProgress(StreamCopy copy, long total, Action action) throws IOException, InterruptedException {
        try (CopyProgress reporter = CopyProgress.start(progress, copy::doneBytes, total)) {
            action.run();
            reporter.complete();
        }
    }

    /// Copies a pipe to a seekable destination.
    void read(CopyPlace.Stream from, Destination to) throws IOException, InterruptedException {
        try (FileChannel input = input(from)) {
            to.interruption().stops(() -> close(input));
            to.write(null, target -> {
                StreamCopy copy = new StreamCopy(options, target.control());
                runWithProgress(copy, 0, () -> fill(copy, input, to.place(), target));
            });
        } catch (ClosedChannelException e) {
            throw new IOException("it was interrupted", e);
        }
    }

    private void fill(StreamCopy copy, FileChannel input, CopyPlace place, Destination.Open target) throws IOException {
        Gate disk = target.gate();
        if (target.isNew()) {
            long length = copy.read(input, growing(disk));
            disk.resize(wholeSectors(length));
            target.setExactLength(length);
        } else {
            copy.read(input, place instanceof CopyPlace.Nowhere ? FORGETTING : Sink.of(disk, options));
        }
        if (flush) {
            disk.flush();
        }
    }

    /// Ends a read that waits for the pipe.
    private static void close(FileChannel input) {
        try {
            input.close();
        } catch (IOException _) {
            // The process exits after a time-out.
        }
    }

    private static final Sink FORGETTING = new Sink() {
        @Override
        public void write(long offset, ByteBuffer bytes) {
            bytes.position(bytes.limit());
        }

        @Override
        public void zero(long offset, long length) {}
    };

    /// Returns a sink that writes all bytes in order, including zeroes.
    private static Sink inOrder(FileChannel output) {
        return new Sink() {
            @Override
            public void write(long offset, ByteBuffer bytes) throws IOException {
                while (bytes.hasRemaining()) {
                    output.write(bytes);
                }
            }

            @Override
            public void zero(long offset, long length) throws IOException {
                for (long rest = length; rest > 0; ) {
                    ByteBuffer zeroes = ByteBuffer.allocate((int) Math.min(rest, 1 << 16));
                    rest -= zeroes.remaining();
                    write(offset, zeroes);
                }
            }
        };
    }

    /// Returns a sink for an empty disk, which it grows ahead of the data.
    private static Sink growing(Gate disk) {
        return new Sink() {
            @Override
            public void write(long offset, ByteBuffer bytes) throws IOException {
                long end = offset + bytes.remaining();
                if (end > disk.size()) {
                    disk.resize(wholeSectors(end) + GROWTH_BYTES);
                }
                disk.write(offset, bytes, WriteFlag.NONE);
            }

            @Override
            public void zero(long offset, long length) {}
        };
    }

    private static long wholeSectors(long bytes) {
        return (bytes + SECTOR_BYTES - 1) & -SECTOR_BYTES;
    }

    private static FileChannel input(CopyPlace.Stream stream) throws IOException {
        return stream.isStandard()
                ? new FileInputStream(FileDescriptor.in).getChannel()
                : FileChannel.open(stream.path(), StandardOpenOption.READ);
    }

    private static FileChannel output(CopyPlace.Stream stream) throws IOException {
        return stream.isStandard()
                ? new FileOutputStream(FileDescriptor.out).getChannel()
                : FileChannel.open(stream.path(), StandardOpenOption.WRITE);
    }
}
