package dev.lockstep.cli.copy;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.copy.CopyOptions;
import dev.lockstep.block.copy.Sink;
import dev.lockstep.block.copy.StreamCopy;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.posix.Libc;
import dev.lockstep.cli.common.CopyProgress;
import dev.lockstep.cli.copy.CopyPlace.Opened;
import dev.lockstep.image.NeededFiles;
import java.io.FileDescriptor;
import java.io.FileInputStream;
import java.io.FileOutputStream;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.channels.FileChannel;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import org.jspecify.annotations.Nullable;

/// Copies sequentially on the calling thread, when the source or the destination is a pipe.
///
/// @param progress as for [CopyProgress#start]
/// @param flush whether a seekable destination is flushed
record CopyStreams(CopyOptions options, @Nullable String progress, boolean flush) {
    private static final long GROWTH_BYTES = 256 << 20;

    void run(CopyPlace from, CopyPlace to) throws IOException, InterruptedException {
        if (from instanceof CopyPlace.Stream stream) {
            try (FileChannel input = input(stream)) {
                read(input, to);
            }
        } else if (to instanceof CopyPlace.Stream stream) {
            try (Opened source = CopyPlace.openSource(from, 1);
                    FileChannel output = output(stream)) {
                StreamCopy copy = new StreamCopy(options);
                runWithProgress(copy, source.length(), () -> copy.write(source.gate(), source.length(), output));
                finish(stream, output);
            }
        }
    }

    /// Reports the late errors of a standard output that is a file or a block device.
    private void finish(CopyPlace.Stream stream, FileChannel output) throws IOException {
        if (!stream.isStandard() || !(CopyPlace.parse("/proc/self/fd/1") instanceof CopyPlace.Local file)) {
            return;
        }
        if (flush || CopyPlace.needsFlush(file)) {
            output.force(false);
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
            try {
                action.run();
            } catch (IOException e) {
                throw new IOException(e.getMessage() + "; the copy is incomplete", e);
            }
            if (reporter != null) {
                reporter.complete();
            }
        }
    }

    private void read(FileChannel input, CopyPlace to) throws IOException, InterruptedException {
        StreamCopy copy = new StreamCopy(options);
        switch (to) {
            case CopyPlace.Stream stream -> {
                try (FileChannel output = output(stream)) {
                    runWithProgress(copy, 0, () -> copy.read(input, inOrder(output)));
                    finish(stream, output);
                }
            }
            case CopyPlace.Local(Path path)
            when CopyPlace.isNew(to) -> {
                CopyPlace.makeEmpty(path, 0);
                try (FileChannel file = FileChannel.open(path, StandardOpenOption.WRITE)) {
                    runWithProgress(copy, 0, () -> setLength(file, copy.read(input, inFile(file))));
                    if (flush) {
                        file.force(false);
                    }
                }
            }
            case CopyPlace.Named _
            when CopyPlace.isNew(to) -> {
                try (Opened target = CopyPlace.openTarget(to, 1, 0, new NeededFiles())) {
                    Gate disk = target.gate();
                    runWithProgress(copy, 0, () -> disk.resize(wholeSectors(copy.read(input, growing(disk)))));
                }
            }
            case CopyPlace.Nowhere _ -> runWithProgress(copy, 0, () -> copy.read(input, FORGETTING));
            case CopyPlace.Remote _, CopyPlace.Started _, CopyPlace.Local _, CopyPlace.Named _, CopyPlace.Web _ -> {
                try (Opened target = CopyPlace.openTarget(to, 1, 0, new NeededFiles())) {
                    runWithProgress(copy, 0, () -> {
                        copy.read(input, Sink.of(target.gate(), options));
                        if (flush) {
                            target.gate().flush();
                        }
                    });
                }
            }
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

    /// Returns a sink for an empty file, which skips zeroes and so leaves holes.
    private Sink inFile(FileChannel file) {
        return new Sink() {
            @Override
            public void write(long offset, ByteBuffer bytes) throws IOException {
                for (long at = offset; bytes.hasRemaining(); ) {
                    at += file.write(bytes, at);
                }
            }

            @Override
            public void zero(long offset, long length) {}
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

    /// The zeroes at a stream's end are part of its length.
    private static void setLength(FileChannel file, long length) throws IOException {
        if (file.size() < length) {
            file.write(ByteBuffer.allocate(1), length - 1);
        }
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
