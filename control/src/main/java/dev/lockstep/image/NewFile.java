package dev.lockstep.image;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.DirectorySync;
import dev.lockstep.block.FileCalls;
import dev.lockstep.block.QemuLink;
import dev.lockstep.block.bitmap.DirtyBitmap;
import dev.lockstep.block.bitmap.DirtyBitmaps;
import dev.lockstep.block.file.ExclusiveDevices;
import dev.lockstep.block.file.FileErrors;
import dev.lockstep.block.file.SideFiles;
import dev.lockstep.block.format.DiskFormat.Files.Writing;
import dev.lockstep.block.format.FreshFile;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.open.BlankCheck;
import dev.lockstep.block.open.ChildPlace;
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
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.function.Consumer;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// The file, device, remote volume or quorum that receives a new image. It is created if it does not exist.
///
/// @param name the file name as it was given; the image's other files are relative to it
/// @param tree the options that open it as a raw image
/// @param inherited the cache mode and other defaults that it is opened with
/// @param check decides whether the present content of the image's files may be overwritten
@SuppressWarnings("InvalidBlockTag")
public record NewFile(String name, Options tree, Inherited inherited, BlankCheck check) {
    /// The kernel's limit on a chain of symbolic links.
    private static final int LINKS_MAX = 40;

    /// Deletes a file that was created for an image that is not kept.
    @FunctionalInterface
    public interface Undoing {
        /// Does nothing if the file existed before.
        void run() throws IOException;
    }

    /// Creates a file that is overwritten only if it is blank.
    public NewFile(String name, Options tree, Inherited inherited) {
        this(name, tree, inherited, BlankCheck.of(false, "--force"));
    }

    /// Returns a copy with another check.
    public NewFile with(BlankCheck other) {
        return new NewFile(name, tree, inherited, other);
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
        return new NewQuorum(new QuorumTree(holder()), inherited, check);
    }

    /// Whether the options open a resizable file as it is, without a format or a filter.
    public boolean isBareFile() throws IOException {
        return (tree.find("file") == null || tree.without("file").equals(Options.EMPTY.with("driver", "raw")))
                && isResizable();
    }

    /// Creates the file of a quorum's child, if it is missing and needs no format. Undoing that also deletes the state
    /// that the quorum has stored beside it.
    public Undoing createChildIfMissing(NeededFiles needed) throws IOException {
        Undoing undoing = isBareFile() ? createIfMissing(needed) : () -> {};
        return () -> {
            undoing.run();
            Path path = path();
            if (path != null && Files.notExists(path)) {
                LocalSite.of(path).deleteState();
                new ChildPlace(path.toString(), true).forgetServerState();
            }
        };
    }

    /// Writes an image. If that fails, a file that did not exist before is deleted.
    public Undoing create(NewImage image) throws IOException {
        return create(image, new NeededFiles());
    }

    /// Writes an image as [#create(NewImage)] does, but fails instead of overwriting a needed file. New files get the
    /// access rights of the needed ones.
    public Undoing create(NewImage image, NeededFiles needed) throws IOException {
        return create(image, needed, _ -> {});
    }

    /// Writes an image as [#create(NewImage, NeededFiles)] does, for a disk that no copy fills. A raw disk on a device
    /// or an export is zeroed, except under a link with QEMU's name.
    public Undoing createZeroed(NewImage image, NeededFiles needed) throws IOException {
        return create(image, needed, _ -> {}, image instanceof NewRaw && !isResizable() && !QemuLink.isUsed());
    }

    /// Writes an image as [#create(NewImage, NeededFiles)] does.
    ///
    /// @param onCreated receives the result before the image is written, which may take long or hang
    public Undoing create(NewImage image, NeededFiles needed, Consumer<Undoing> onCreated) throws IOException {
        return create(image, needed, onCreated, false);
    }

    private Undoing create(NewImage image, NeededFiles needed, Consumer<Undoing> onCreated, boolean erases)
            throws IOException {
        boolean isQuorum = QuorumTree.is(holder());
        requireOthersReplaceable(image, needed);
        long length = isQuorum || (!isResizable() && !(image instanceof NewRaw || image instanceof NewOverlay))
                ? measure(image, needed)
                : 0;
        PreallocationSpace.require(image, paths());
        List<Undoing> created = new CopyOnWriteArrayList<>();
        created.add(isQuorum ? quorum().create(image, length, needed, onCreated) : createIfMissing(needed));
        Undoing undoing = () -> {
            for (Undoing each : created) {
                each.run();
            }
        };
        onCreated.accept(undoing);
        boolean done = false;
        try {
            try (OpenImage opened = open()) {
                Gate file = opened.connect(false);
                // The children of a quorum have been checked and emptied.
                boolean isZero = isQuorum || admit(opened, file, needed);
                if (file.size() < length && FreshFile.hasFixedSize(file)) {
                    // This fails, before the format has erased the old header.
                    FreshFile.setExactLength(file, length);
                }
                image.write(new OpenFiles(file, name, isResizable(), opener(needed, null, created::add)));
                if (erases && !isZero) {
                    check.erase(file);
                }
                OverlayRecords.created(image, name, opened.graph(), file);
                forgetDisk(opened);
            }
            done = true;
            return undoing;
        } finally {
            if (!done) {
                undoing.run();
            }
        }
    }

    /// Deletes what the side files of an open file record about the disk that it has held.
    static void forgetDisk(OpenImage opened) throws IOException {
        // A bitmap in a side file describes the old disk, and does not record its truncation.
        DirtyBitmaps bitmaps = opened.image().bitmaps();
        for (DirtyBitmap old : bitmaps.all()) {
            bitmaps.remove(old.name());
        }
        OriginRecord.forget(opened.image().filename());
        ChildPlace.of(opened.graph(), opened.image()).forgetServerState();
    }

    private void requireReplaceable(NeededFiles needed) throws IOException {
        Path path = path();
        if (QuorumTree.is(holder())) {
            for (NewFile child : quorum().children()) {
                child.requireReplaceable(needed);
            }
        } else if (path == null || Files.exists(path)) {
            Undoing creation = createIfMissing(needed);
            try (OpenImage opened = open()) {
                boolean _ = admit(opened, opened.connect(false), needed);
            } finally {
                creation.run();
            }
        }
    }

    private void requireOthersReplaceable(NewImage image, NeededFiles needed) throws IOException {
        for (String other : check.isForced() ? List.<String>of() : otherFiles(image)) {
            of(other, inherited).with(check).requireReplaceable(needed);
        }
    }

    /// Returns the names of an image's data file or extents.
    public List<String> otherFiles(NewImage image) throws IOException {
        List<String> names = new ArrayList<>();
        try {
            image.write(new OpenFiles(new Gate(new DryRun(true)), name, true, (other, _) -> names.add(other)));
        } catch (IOException _) {
            // The first change ends a dry run. Invalid options fail again when the image is written.
        }
        return names;
    }

    /// Fails if the content of this open file must be kept, and returns whether it is known to be zeroes.
    boolean admit(OpenImage opened, Gate file, NeededFiles needed) throws IOException {
        needed.requireNoneIn(opened.graph(), opened.image());
        if (path() != null || new Option.Text("host_device").equals(holder().find("driver"))) {
            UncommittedWrites.requireNone(file);
        }
        String filename = opened.image().filename();
        return check.admit(file, filename.isEmpty() ? file.description() : filename);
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
            image.write(new OpenFiles(new Gate(file), name, true, opener(needed, file, _ -> {})));
        } catch (IOException e) {
            if (!file.hasPassed()) {
                throw e;
            }
        }
        return file.requestedBytes();
    }

    /// Passes a further file of an image to its format.
    private interface OtherFiles {
        void open(String name, Writing writing) throws IOException;
    }

    /// Returns the access to further files, which only opens them during a dry run.
    private OtherFiles opener(NeededFiles needed, @Nullable DryRun dryRun, Consumer<Undoing> onCreated) {
        return (otherName, writing) -> {
            NewFile other = of(otherName, inherited);
            onCreated.accept(other.createIfMissing(needed));
            try (OpenImage opened = other.open()) {
                needed.requireNoneIn(opened.graph(), opened.image());
                writing.to(dryRun == null ? opened.connect(false) : new Gate(dryRun.otherFile()));
            }
        };
    }

    private record OpenFiles(Gate file, String filename, boolean isResizable, OtherFiles others) implements ImageFiles {
        @Override
        public void make(String name, Writing writing) throws BlockException {
            try {
                others.open(ImageName.relativeTo(filename, name), writing);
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
            Path next = end.resolveSibling(Files.readSymbolicLink(end));
            if (Files.exists(end) && !Files.exists(next)) {
                // A descriptor in /proc is open on a file that has no name.
                break;
            }
            end = next;
        }
        return end;
    }

    /// Rejects a missing file in `/dev`. It would be kept in memory, instead of on the device that was meant.
    /// `/dev/shm` is for files, also in a container where it is not a mount of its own.
    private static void requireOutsideDev(Path missing) throws IOException {
        if (missing.startsWith("/dev")
                && !missing.normalize().startsWith("/dev/shm")
                && Files.getFileStore(missing.resolveSibling(".")).equals(Files.getFileStore(Path.of("/dev")))) {
            throw new IOException("there is no such device. Correct the name, or activate the volume");
        }
    }

    /// Creates an empty file with the access rights of its sources. Under a link with QEMU's name, the umask decides.
    static void createEmpty(Path file, NeededFiles needed) throws IOException {
        requireOutsideDev(file);
        if (QemuLink.isUsed()) {
            FileCalls.run(() -> Files.createFile(file));
        } else {
            SideFiles.createImage(file, needed.sources());
        }
    }

    /// Makes the name of a new file durable, unless the cache mode omits flushes.
    void syncDirectoryOf(Path file) throws IOException {
        if (!inherited.noFlush()) {
            DirectorySync.parentIfReadable(file);
        }
    }

    private Undoing createIfMissing(NeededFiles needed) throws IOException {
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
            createEmpty(path, needed);
            syncDirectoryOf(path);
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
