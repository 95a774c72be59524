package dev.lockstep.cli.copy;

import static dev.lockstep.image.ImageText.isBlockDevice;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.Urls;
import dev.lockstep.block.copy.CopyControl;
import dev.lockstep.block.file.ExclusiveDevices;
import dev.lockstep.block.file.FileDevice;
import dev.lockstep.block.file.FileOptions;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.http.HttpDevice;
import dev.lockstep.block.job.WriteBehind;
import dev.lockstep.block.memory.NullDevice;
import dev.lockstep.block.open.Inherited;
import dev.lockstep.block.open.Options;
import dev.lockstep.cli.common.ServerPlace;
import dev.lockstep.cli.common.UsageError;
import dev.lockstep.image.Drivers;
import dev.lockstep.image.ImageSpec;
import dev.lockstep.image.NeededFiles;
import dev.lockstep.image.NewFile;
import dev.lockstep.image.OpenImage;
import dev.lockstep.image.QuorumName;
import dev.lockstep.image.QuorumTree;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.LaunchedServer;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import java.io.Closeable;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import org.jspecify.annotations.Nullable;

/// The source or the destination of a copy, parsed from the command line.
sealed interface CopyPlace {
    /// An export of an NBD server.
    record Remote(NbdUri uri) implements CopyPlace {}

    /// The default export of a server that this command starts.
    record Started(List<String> command) implements CopyPlace {}

    /// A regular file, which may not exist yet, or a block device.
    record Local(Path path) implements CopyPlace {}

    /// A file on a web server, which can only be a source.
    record Web(String url) implements CopyPlace {}

    /// A quorum by its short name, or a disk on GlusterFS or Ceph. Its bytes are copied whatever their format, as those
    /// of a file are.
    record Named(NewFile file) implements CopyPlace {}

    /// Standard input or output, or a file that is not seekable, such as a pipe or a terminal.
    ///
    /// @param path `-` for standard input or output
    record Stream(Path path) implements CopyPlace {
        boolean isStandard() {
            return path.toString().equals(STANDARD);
        }
    }

    /// `null:`, which discards the data.
    record Nowhere() implements CopyPlace {}

    /// The name of standard input and output.
    String STANDARD = "-";

    /// An open source or destination.
    ///
    /// @param server stops the server that was started for it; null if there is none
    /// @param length the exact length in bytes; the device's size is rounded up
    /// @param files what must not be overwritten while it is read
    /// @param control starts the write-back of a destination's files during the copy
    record Opened(
            Closeable device,
            Gate gate,
            long length,
            NeededFiles files,
            @Nullable Closeable server,
            CopyControl control)
            implements AutoCloseable {
        static Opened of(BlockDevice device, long length) {
            return new Opened(device, new Gate(device), length, new NeededFiles(), null, CopyControl.NONE);
        }

        static Opened of(Options tree, Inherited inherited) throws BlockException {
            OpenImage image = OpenImage.open(tree, inherited, Drivers.all());
            Gate gate = image.connect(inherited.readOnly());
            return new Opened(
                    image::close,
                    gate,
                    image.image().bare() instanceof HttpDevice web ? web.file().length() : gate.size(),
                    new NeededFiles().add(image.graph(), image.image()),
                    null,
                    new WriteBehind(image.graph(), gate));
        }

        @Override
        public void close() throws IOException {
            try (server) {
                device.close();
            }
        }
    }

    /// Parses a source or a destination.
    static CopyPlace parse(String text) throws IOException {
        if (text.isEmpty()) {
            throw new UsageError("the path is empty; give a URI, a file or -");
        }
        if (text.equals(STANDARD)) {
            return new Stream(Path.of(STANDARD));
        }
        if (text.equals("null:")) {
            return new Nowhere();
        }
        ServerPlace.Started started = ServerPlace.started(text);
        if (started != null) {
            return new Started(started.command());
        }
        if (Urls.isUrl(text)) {
            return new Web(text);
        }
        if (QuorumName.matches(text) || text.matches("(rbd|gluster(\\+[a-z]+)?):.*")) {
            return new Named(NewFile.of(text, Inherited.NOTHING.withUnmap(true)));
        }
        if (text.matches("(?i)nbds?(\\+[a-z]+)?:.*")) {
            return UsageError.checked(() -> new Remote(NbdUri.parse(text)));
        }
        Path path = Path.of(text);
        boolean positioned = !Files.exists(path)
                || Files.isRegularFile(path)
                || Files.isDirectory(path)
                || isBlockDevice(path.toString());
        return positioned ? new Local(path) : new Stream(path);
    }

    /// Opens it for reading.
    static Opened openSource(CopyPlace place, int connections) throws IOException {
        return switch (place) {
            case Remote(NbdUri uri) -> connect(uri, connections);
            case Started(List<String> command) -> start(command, connections, false);
            case Local(Path path) -> {
                FileDevice file = FileDevice.open(FileOptions.of(path).asReadOnly());
                NeededFiles files = new NeededFiles().add(path.toString(), path.toString());
                yield new Opened(file, new Gate(file), exactLength(path, file), files, null, CopyControl.NONE);
            }
            case Web(String url) ->
                Opened.of(new ImageSpec(url, "raw", false).tree(), Inherited.NOTHING.withReadOnly(true));
            // The format is unknown, so a repair could mix separate images.
            case Named(NewFile file) ->
                Opened.of(
                        QuorumTree.withoutRepairs(file.tree()), file.inherited().withReadOnly(true));
            case Stream _, Nowhere _ -> throw new UsageError("a pipe or null: cannot be opened as a seekable source");
        };
    }

    /// Opens a destination of fixed size, unless it is `needed`.
    ///
    /// @param length the size of `null:`
    static Opened openTarget(CopyPlace place, int connections, long length, NeededFiles needed) throws IOException {
        return switch (place) {
            case Remote(NbdUri uri) -> {
                Opened export = connect(uri, connections);
                try {
                    needed.requireUnneeded(export.gate().device());
                } catch (BlockException e) {
                    try (export) {
                        throw e;
                    }
                }
                yield export;
            }
            case Started(List<String> command) -> start(command, connections, true);
            case Local(Path path) -> {
                needed.requireUnneeded(path.toString());
                FileDevice file = ExclusiveDevices.open(FileOptions.of(path));
                yield new Opened(
                        file,
                        new Gate(file),
                        file.size(),
                        new NeededFiles(),
                        null,
                        new WriteBehind(file::startWriteback));
            }
            case Named(NewFile file) -> {
                try (OpenImage old = OpenImage.open(file.tree(), file.inherited(), Drivers.all())) {
                    needed.requireNoneIn(old.graph(), old.image());
                }
                yield Opened.of(file.tree(), file.inherited());
            }
            case Web _ -> throw new UsageError("an http or https URL can only be a source");
            case Nowhere _ -> Opened.of(new NullDevice(length, Duration.ZERO, true), length);
            case Stream _ -> throw new UsageError("a pipe cannot be opened as a seekable destination");
        };
    }

    /// Whether a target writes its cache back when it closes, but reports a failure only to a flush.
    static boolean needsFlush(CopyPlace place) {
        return place instanceof Started || (place instanceof Local(Path path) && isBlockDevice(path.toString()));
    }

    private static Opened connect(NbdUri uri, int connections) throws BlockException {
        RemoteOptions options =
                RemoteOptions.of(uri).withConnections(connections).withWaitersRead();
        RemoteDevice device = RemoteDevice.open(options);
        return new Opened(
                device,
                new Gate(device),
                device.size(),
                new NeededFiles().add(device, device.description()),
                null,
                CopyControl.NONE);
    }

    private static Opened start(List<String> command, int connections, boolean writes) throws IOException {
        LaunchedServer server = LaunchedServer.start(command);
        try {
            Opened opened = connect(server.uri(), connections);
            return new Opened(
                    opened.device(),
                    opened.gate(),
                    opened.length(),
                    opened.files(),
                    writes ? server::stop : server::close,
                    opened.control());
        } catch (IOException e) {
            try (server) {
                throw server.explained(e);
            }
        }
    }

    private static long exactLength(Path path, BlockDevice device) throws IOException {
        return isBlockDevice(path.toString()) ? device.size() : Files.size(path);
    }
}
