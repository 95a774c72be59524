package dev.lockstep.image;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.FileCalls;
import dev.lockstep.block.file.ImageSite;
import dev.lockstep.block.format.FreshFile;
import dev.lockstep.block.graph.ExportIdentity;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.open.BlankCheck;
import dev.lockstep.block.open.ChildPlace;
import dev.lockstep.block.open.Inherited;
import dev.lockstep.block.open.Option;
import dev.lockstep.block.open.OptionReader;
import dev.lockstep.block.quorum.state.LocalSite;
import java.io.IOException;
import java.io.RandomAccessFile;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.function.Consumer;
import java.util.stream.Stream;

/// Prepares the children of a quorum for a new image.
record NewQuorum(QuorumTree quorum, Inherited inherited, BlankCheck check) {
    List<NewFile> children() throws BlockException {
        return quorum.children().stream()
                .map(child -> new NewFile("", child, inherited, check))
                .toList();
    }

    /// Whether all children are files that can have any size.
    boolean isResizable() throws IOException {
        for (NewFile child : children()) {
            if (!child.isBareFile()) {
                return false;
            }
        }
        return true;
    }

    /// Creates the missing children, empties all of them and deletes their state. Nothing is changed unless every
    /// child passes the check and can be opened for writing, which fails while it is in use.
    ///
    /// @param length the size in bytes that the image needs at least
    /// @param onCreated receives the result before any child is opened, and may run it on another thread
    NewFile.Undoing create(NewImage image, long length, NeededFiles needed, Consumer<NewFile.Undoing> onCreated)
            throws IOException {
        Drivers.all().check(quorum.options(), inherited);
        long _ = new OptionReader("the quorum", quorum.options())
                .number("vote-threshold", 1, children().size(), 1);
        List<NewFile.Undoing> created = new CopyOnWriteArrayList<>();
        NewFile.Undoing undoing = () -> {
            for (NewFile.Undoing each : created) {
                each.run();
            }
        };
        onCreated.accept(undoing);
        try {
            for (NewFile child : children()) {
                created.add(child.createChildIfMissing(needed));
            }
            openAndEmpty(
                    children(),
                    new ArrayList<>(),
                    new ArrayList<>(),
                    image instanceof NewRaw raw ? raw.bytes() : length,
                    image instanceof NewRaw,
                    needed);
            return undoing;
        } catch (IOException e) {
            undoing.run();
            throw e;
        }
    }

    /// Opens the children after those in `open`, and empties all while it holds their locks.
    private void openAndEmpty(
            List<NewFile> children,
            List<Gate> open,
            List<OpenImage> images,
            long neededBytes,
            boolean isRaw,
            NeededFiles needed)
            throws IOException {
        if (open.size() < children.size()) {
            try (OpenImage next = children.get(open.size()).open()) {
                for (ExportIdentity export : NeededFiles.exportsOf(next.graph(), next.image())) {
                    if (images.stream()
                            .flatMap(it -> NeededFiles.exportsOf(it.graph(), it.image()).stream())
                            .anyMatch(export::isSame)) {
                        throw new IOException("cannot create the quorum: %s and an earlier child are the same image;"
                                        .formatted(next.image().device().description())
                                + " correct the quorum's name");
                    }
                }
                images.add(next);
                Gate child = next.connect(false);
                boolean _ = children.get(open.size()).admit(next, child, needed);
                open.add(child);
                openAndEmpty(children, open, images, neededBytes, isRaw, needed);
            }
            return;
        }
        List<Gate> fixed = new ArrayList<>();
        for (int index = 0; index < open.size(); index++) {
            if (!children.get(index).isBareFile()) {
                fixed.add(open.get(index));
            }
        }
        long bytes = commonSize(fixed, neededBytes, isRaw);
        for (NewFile child : children) {
            requireSupportedSize(child, Math.max(bytes, neededBytes));
        }
        List<ChildPlace> places =
                images.stream().map(it -> ChildPlace.of(it.graph(), it.image())).toList();
        List<LocalSite> local = localSites(places);
        for (LocalSite site : local) {
            site.requireDeletable();
        }
        // A server refuses while another quorum uses the state.
        for (ImageSite site : Stream.concat(remoteSites(images), local.stream()).toList()) {
            site.deleteState();
        }
        for (ChildPlace place : places) {
            place.forgetServerState();
        }
        for (Gate child : open) {
            if (fixed.contains(child)) {
                check.erase(child);
            } else {
                child.resize(0);
                child.resize(bytes);
            }
        }
    }

    /// Fails if a child's file system cannot hold a file of a size. A seek finds that out without changing the file.
    private static void requireSupportedSize(NewFile child, long bytes) throws IOException {
        Path path = child.path();
        if (path == null || !child.isBareFile()) {
            return;
        }
        FileCalls.run(() -> {
            try (RandomAccessFile file = new RandomAccessFile(path.toFile(), "r")) {
                try {
                    file.seek(Math.ceilDiv(bytes, SECTOR_BYTES) * SECTOR_BYTES);
                } catch (IOException e) {
                    throw new IOException(
                            "cannot create the quorum: %d bytes are too large for the file system of %s; choose a smaller size"
                                    .formatted(bytes, path),
                            e);
                }
            }
        });
    }

    /// Returns the size of the children that cannot be resized, or 0 if there are none.
    private static long commonSize(List<Gate> fixed, long neededBytes, boolean isRaw) throws IOException {
        long bytes = fixed.stream().mapToLong(Gate::size).max().orElse(0);
        for (Gate child : fixed) {
            if (child.capabilities().readOnly()) {
                throw new IOException("cannot create the quorum: %s is read-only".formatted(child.description()));
            }
            // A format can grow a child that is an image itself.
            if (child.size() < bytes || (child.size() < neededBytes && (isRaw || FreshFile.hasFixedSize(child)))) {
                throw new IOException("cannot create the quorum: %s has only %d of the %d bytes, and its size is fixed"
                        .formatted(child.description(), child.size(), Math.max(bytes, neededBytes)));
            }
        }
        return bytes;
    }

    private static Stream<ImageSite> remoteSites(List<OpenImage> children) {
        return children.stream()
                .flatMap(it -> Stream.ofNullable(it.find(ImageSite.Provider.class)))
                .flatMap(it -> Stream.ofNullable(it.site()));
    }

    private List<LocalSite> localSites(List<ChildPlace> children) throws IOException {
        List<LocalSite> files = new ArrayList<>();
        if (quorum.options().find("state") instanceof Option.Text(String state) && !state.matches("on|off")) {
            if (!Files.isDirectory(Path.of(state).toAbsolutePath().resolveSibling("."))) {
                throw new IOException("cannot create the state file %s: its directory does not exist".formatted(state));
            }
            files.add(LocalSite.named(Path.of(state), Path.of(state)));
        }
        for (ChildPlace child : children) {
            Path image = child.file();
            if (image != null) {
                files.add(LocalSite.of(image));
            }
        }
        return files;
    }
}
