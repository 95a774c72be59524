package dev.lockstep.image;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.FileCalls;
import dev.lockstep.block.bitmap.DirtyBitmap;
import dev.lockstep.block.bitmap.DirtyBitmaps;
import dev.lockstep.block.file.ExclusiveDevices;
import dev.lockstep.block.file.FileErrors;
import dev.lockstep.block.format.DiskFormat.Files.Writing;
import dev.lockstep.block.format.FreshFile;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.open.ImageName;
import dev.lockstep.block.open.Inherited;
import dev.lockstep.block.open.Option;
import dev.lockstep.block.open.Options;
import dev.lockstep.block.open.OriginRecord;
import dev.lockstep.block.quorum.state.LocalSite;
import dev.lockstep.block.replication.UncommittedWrites;
import java.io.IOException;
import java.nio.file.FileAlreadyExistsException;
import java.nio.file.Files;
import java.nio.file.NoSuchFileException;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.function.Consumer;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// The file, device, remote volume or quorum that receives a new image. It is created if it does not exist.
///
/// @param name the file name as it was given; the image's other files are relative to it
/// @param tree the options that open it as a raw image
/// @param inherited the cache mode and other defaults that it is opened with
/// @hidden
@SuppressWarnings("InvalidBlockTag")
public record NewFile(String name, Options tree, Inherited inherited) {
    /// The kernel's limit on a chain of symbolic links.
    private static final int LINKS_MAX = 40;

    /// Deletes a file that was created for an image that is not kept.
    @FunctionalInterface
    public interface Undoing {
        /// Does nothing if the file existed before.
        void run() throws IOException;
    }

    /// The file of a name, URI or `json:` text.
    public static NewFile of(String name, Inherited inherited) throws BlockException {
        Options tree = tree(new ImageSpec(name, "raw", false));
        requireWholeFile(tree);
        // Other options of the top node apply when the new image is opened.
        return new NewFile(
                name,
                tree.find("file") instanceof Options file
                        ? ImageName.withFormat(Options.EMPTY.with("file", file), "raw")
                        : tree,
                inherited);
    }

    /// Rejects a name that selects a part of a file, because creating an image replaces the whole file.
    static void requireWholeFile(Options image) throws BlockException {
        if (image.find("file") != null
                && Stream.of("offset", "size", "partition").anyMatch(image.values()::containsKey)) {
            throw new BlockException(
                    Kind.INVALID,
                    "cannot create an image with 'offset', 'size' or 'partition' in its name: that would replace the"
                            + " whole file. Write to the existing image with 'img convert -n' or mode=existing");
        }
    }

    /// The regular file that holds an image, with symbolic links resolved; null for a device or server.
    public static @Nullable Path pathOf(ImageSpec spec) throws IOException {
        return new NewFile(spec.text(), tree(spec), Inherited.NOTHING).path();
    }

    /// Whether the file can have any size. A block device or an NBD export cannot.
    public boolean isResizable() throws IOException {
        return QuorumTree.is(holder()) ? quorum().isResizable() : path() != null || StoredFile.is(holder());
    }

    private NewQuorum quorum() {
        return new NewQuorum(new QuorumTree(holder()), inherited);
    }

    /// Whether the options open a resizable file as it is, without a format or a filter.
    public boolean isBareFile() throws IOException {
        return (tree.find("file") == null || tree.without("file").equals(Options.EMPTY.with("driver", "raw")))
                && isResizable();
    }

    /// Creates the file of a quorum's child, if it is missing and needs no format. Undoing that also deletes the state
    /// that the quorum has stored beside it.
    public Undoing createChildIfMissing() throws IOException {
        Undoing undoing = isBareFile() ? createIfMissing() : () -> {};
        return () -> {
            undoing.run();
            Path path = path();
            if (path != null && Files.notExists(path)) {
                LocalSite.of(path).deleteState();
            }
        };
    }

    /// Writes an image. If that fails, a file that did not exist before is deleted.
    public Undoing create(NewImage image) throws IOException {
        return create(image, new NeededFiles());
    }

    /// Writes an image as [#create(NewImage)] does, but fails instead of overwriting a needed file.
    public Undoing create(NewImage image, NeededFiles needed) throws IOException {
        return create(image, needed, _ -> {});
    }

    /// Writes an image as [#create(NewImage, NeededFiles)] does.
    ///
    /// @param onCreated receives the result before the image is written, which may take long or hang
    public Undoing create(NewImage image, NeededFiles needed, Consumer<Undoing> onCreated) throws IOException {
        boolean isQuorum = QuorumTree.is(holder());
        long length = isQuorum || (!isResizable() && !(image instanceof NewRaw || image instanceof NewOverlay))
                ? measure(image, needed)
                : 0;
        PreallocationSpace.require(image, paths());
        Undoing undoing = isQuorum ? quorum().create(image, length, needed, onCreated) : createIfMissing();
        onCreated.accept(undoing);
        boolean done = false;
        try {
            try (OpenImage opened = open()) {
                needed.requireNoneIn(opened.graph(), opened.image());
                Gate file = opened.connect(false);
                if (path() != null || new Option.Text("host_device").equals(holder().find("driver"))) {
                    UncommittedWrites.requireNone(file);
                }
                if (file.size() < length && FreshFile.hasFixedSize(file)) {
                    // This fails, before the format has erased the old header.
                    FreshFile.setExactLength(file, length);
                }
                image.write(new OpenFiles(file, name, isResizable(), inherited, needed));
                // A bitmap in a side file describes the old disk, and does not record its truncation.
                DirtyBitmaps bitmaps = opened.image().bitmaps();
                for (DirtyBitmap old : bitmaps.all()) {
                    bitmaps.remove(old.name());
                }
                OriginRecord.forget(opened.image().filename());
            }
            done = true;
            return undoing;
        } finally {
            if (!done) {
                undoing.run();
            }
        }
    }

    /// Returns the regular files that each receive a copy of the image.
    private List<Path> paths() throws IOException {
        List<Path> paths = new ArrayList<>(Stream.ofNullable(path()).toList());
        for (NewFile child : QuorumTree.is(holder()) ? quorum().children() : List.<NewFile>of()) {
            paths.addAll(child.paths());
        }
        return paths;
    }

    /// Returns the size that the image needs at least, and fails if the format would reject it. Changes nothing.
    private long measure(NewImage image, NeededFiles needed) throws IOException {
        DryRun file = new DryRun(path() != null);
        try {
            image.write(new OpenFiles(new Gate(file), name, true, inherited, needed));
        } catch (IOException e) {
            if (!file.hasPassed()) {
                throw e;
            }
        }
        return file.requestedBytes();
    }

    private record OpenFiles(Gate file, String filename, boolean isResizable, Inherited inherited, NeededFiles needed)
            implements ImageFiles {
        @Override
        public void make(String name, Writing writing) throws BlockException {
            NewFile other = of(ImageName.relativeTo(filename, name), inherited);
            try {
                Undoing _ = other.createIfMissing();
                try (OpenImage opened = other.open()) {
                    needed.requireNoneIn(opened.graph(), opened.image());
                    writing.to(
                            file.device() instanceof DryRun main ? new Gate(main.otherFile()) : opened.connect(false));
                }
            } catch (IOException e) {
                throw e instanceof BlockException known
                        ? known
                        : new BlockException(Kind.IO, String.valueOf(e.getMessage()), e);
            }
        }

        /// A relative name refers to the working directory, as it does when the image is opened.
        @Override
        public void withDataFile(String name, Writing writing) throws BlockException {
            ImageFiles.super.withDataFile(ImageName.relativeTo(Path.of("").toAbsolutePath() + "/", name), writing);
        }

        @Override
        public void look(String name, Writing reading) throws BlockException {
            new OneFileImage(file, filename).look(name, reading);
        }
    }

    OpenImage open() throws BlockException {
        return ExclusiveDevices.claimingOnOpen(
                () -> OpenImage.open(tree, inherited, Drivers.forCopies(UserObjects.NONE)));
    }

    static Options tree(ImageSpec spec) throws BlockException {
        try {
            return spec.tree();
        } catch (IllegalArgumentException e) {
            throw new BlockException(Kind.INVALID, String.valueOf(e.getMessage()), e);
        }
    }

    private Options holder() {
        return tree.find("file") instanceof Options child ? child : tree;
    }

    @Nullable
    Path path() throws IOException {
        boolean file = new Option.Text("file").equals(holder().find("driver"));
        return file && holder().find("filename") instanceof Option.Text(String path) ? followed(Path.of(path)) : null;
    }

    private static Path followed(Path path) throws IOException {
        Path end = path;
        for (int links = 0; Files.isSymbolicLink(end); links++) {
            if (links == LINKS_MAX) {
                throw new BlockException(
                        Kind.INVALID, "cannot create %s: too many levels of symbolic links".formatted(path));
            }
            end = end.resolveSibling(Files.readSymbolicLink(end));
        }
        return end;
    }

    /// Rejects a missing file in `/dev`. It would be kept in memory, instead of on the device that was meant.
    /// `/dev/shm` is for files, also in a container where it is not a mount of its own.
    public static void requireOutsideDev(Path missing) throws IOException {
        if (missing.startsWith("/dev")
                && !missing.normalize().startsWith("/dev/shm")
                && Files.getFileStore(missing.resolveSibling(".")).equals(Files.getFileStore(Path.of("/dev")))) {
            throw new IOException("there is no such device. Correct the name, or activate the volume");
        }
    }

    private Undoing createIfMissing() throws IOException {
        Options holder = holder();
        if (StoredFile.is(holder)) {
            return StoredFile.createIfMissing(holder, UserObjects.NONE)
                    ? () -> StoredFile.delete(holder, UserObjects.NONE)
                    : () -> {};
        }
        Path path = path();
        if (path == null || Files.exists(path)) {
            return () -> {};
        }
        try {
            requireOutsideDev(path);
            FileCalls.run(() -> Files.createFile(path));
            return () -> FileCalls.run(() -> Files.deleteIfExists(path));
        } catch (FileAlreadyExistsException _) {
            // Another process created it first. The image lock decides which of the two may use it.
            return () -> {};
        } catch (NoSuchFileException e) {
            throw new IOException("cannot create %s: its directory does not exist".formatted(path), e);
        } catch (IOException e) {
            throw new IOException("cannot create %s: %s".formatted(path, FileErrors.reason(e)), e);
        }
    }
}
