package dev.lockstep.control.quorum;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.file.FileErrors;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.open.BlankCheck;
import dev.lockstep.block.open.Inherited;
import dev.lockstep.block.open.Option;
import dev.lockstep.block.open.Options;
import dev.lockstep.block.open.QuorumEdge;
import dev.lockstep.block.open.Registry;
import dev.lockstep.block.quorum.ChildStatus;
import dev.lockstep.block.quorum.ChildStatus.State;
import dev.lockstep.block.quorum.Preparation;
import dev.lockstep.block.quorum.Progress;
import dev.lockstep.block.quorum.QuorumDevice;
import dev.lockstep.block.text.ShellWords;
import dev.lockstep.control.node.NodeCommands;
import dev.lockstep.image.NeededFiles;
import dev.lockstep.image.NewFile;
import dev.lockstep.image.OpenImage;
import dev.lockstep.image.QuorumName;
import dev.lockstep.image.UserObjects;
import java.io.IOException;
import java.util.Comparator;
import java.util.List;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;
import org.slf4j.LoggerFactory;

/// Replaces or adds a child of a quorum, after it has checked that the new child may be overwritten.
///
/// @param old the child whose format and options the new one gets, and which it replaces unless it is added
/// @param target the path, URI or `json:` name of the new child
/// @param force whether the new child may contain data
record ChildReplacement(
        Graph graph,
        Node node,
        QuorumDevice quorum,
        NodeCommands nodes,
        Registry drivers,
        UserObjects objects,
        ChildStatus old,
        String target,
        boolean force) {
    /// Gives the new child to the quorum.
    @FunctionalInterface
    private interface Handover {
        void run(QuorumEdge next, Preparation preparation) throws BlockException;
    }

    void replace(Progress progress) throws IOException {
        try {
            run(true, progress, (next, preparation) -> quorum.replace(old.name(), next, preparation, progress));
        } catch (IOException e) {
            throw new IOException(
                    "cannot replace %s with %s: %s".formatted(old.name(), target, FileErrors.describe(e)), e);
        }
    }

    /// @param threshold null for the default
    void add(@Nullable Integer threshold, Progress progress) throws IOException {
        try {
            run(false, progress, (next, preparation) -> quorum.attach(next, threshold, preparation, progress));
        } catch (IOException e) {
            throw new IOException("cannot add %s: %s".formatted(target, FileErrors.describe(e)), e);
        }
    }

    /// A file that this has created is deleted after a failure, unless it remains a child.
    private void run(boolean replaces, Progress progress, Handover handover) throws IOException {
        NewFile.Undoing undoing = () -> {};
        try {
            QuorumEdge edge = edgeOf(old);
            Options options =
                    new ChildOptions(graph, nodes).of(edge, ChildOptions.child(graph, node, edge.role()), target);
            if (isRaw(options) && options.find("size") != null) {
                options = options.with("size", new Option.Whole(quorum.size()));
            }
            String name = QuorumEdge.beside(graph, node, drivers, options).name();
            boolean isSame = replaces && QuorumName.isSameChild(old.name(), name);
            NewFile file =
                    new NewFile(name, ChildOptions.withoutTuning(ChildOptions.storage(options)), Inherited.NOTHING);
            abandonInterrupted(file);
            if ((!isSame && isChild(name)) || isOtherChildsExport(file, isSame)) {
                throw new IOException("it is already a child of the quorum");
            }
            NewFile.Undoing creation = file.createChildIfMissing(new NeededFiles().add(graph, node));
            undoing = () -> {
                if (!isChild(name)) {
                    creation.run();
                }
            };
            Preparation preparation = check(ChildOptions.withoutTuning(options), file, isSame, progress);
            QuorumEdge next = QuorumEdge.beside(graph, node, drivers, options);
            handover.run(next, preparation);
            if (next.definition().isEmpty()) {
                LoggerFactory.getLogger(ChildReplacement.class)
                        .warn("the quorum's state cannot store the options of {}. Name it in the start command", name);
            }
        } catch (IOException e) {
            undoing.run();
            throw e;
        }
    }

    /// Removes the new child of an interrupted replacement, unless it works.
    ///
    /// @param next the storage of this replacement. If that is an export that is down, the earlier one is kept
    private void abandonInterrupted(NewFile next) throws IOException {
        for (ChildStatus child : quorum.status()) {
            if (child.replaces() != null && isWorking(child)) {
                throw new IOException(("%1$s is still being filled to replace %2$s. Run `lockstep quorum replace"
                                + " %3$s %4$s` to wait for that, and press Ctrl-C there to cancel it")
                        .formatted(
                                child.name(),
                                child.replaces(),
                                ShellWords.quoted(child.replaces()),
                                ShellWords.quoted(child.name())));
            } else if (child.replaces() != null) {
                if (!next.isResizable()) {
                    inspect(next.tree(), true).close();
                }
                QuorumEdge edge = edgeOf(child);
                quorum.removeChild(child.name());
                boolean _ = edge.close();
            }
        }
    }

    private QuorumEdge edgeOf(ChildStatus child) throws IOException {
        return QuorumEdge.of(quorum).stream()
                .filter(it -> it.name().equals(child.name()))
                .findFirst()
                .orElseThrow(() -> new IOException(child.name() + " has left the quorum"));
    }

    static boolean isWorking(ChildStatus child) {
        return child.state() != State.OFFLINE && child.state() != State.FAILED;
    }

    private boolean isOtherChildsExport(NewFile file, boolean isSame) throws IOException {
        if (file.isResizable()) {
            return false;
        }
        try (OpenImage opened = inspect(file.tree(), isSame)) {
            return NeededFiles.exportsOf(opened.graph(), opened.image()).stream()
                    .anyMatch(it -> quorum.hasChildAt(it, old.name(), isSame));
        }
    }

    private boolean isChild(String name) {
        return quorum.status().stream().anyMatch(child -> QuorumName.isSameChild(child.name(), name));
    }

    /// Checks the new child's contents and size without changing it, and returns what makes it ready to be filled.
    ///
    /// @param isSame whether it is in the place of the old child, whose lock the quorum may hold
    private Preparation check(Options image, NewFile file, boolean isSame, Progress progress) throws IOException {
        // The part of the storage that holds the lowest format, or the disk itself.
        Options container = image;
        for (Options layer = image; layer.find("file") instanceof Options below; layer = below) {
            container = isRaw(layer) ? container : below;
        }
        boolean hasFormat = !container.equals(image);
        long first = 0;
        long end = hasFormat ? 0 : quorum.size();
        boolean isBounded = false;
        for (Options layer = container; layer.find("file") instanceof Options below; layer = below) {
            first += ChildFormatter.end(layer.without("size"), 0);
            end = ChildFormatter.end(layer, end);
            isBounded |= layer.find("size") != null;
        }
        if (hasFormat && isUsable(image, isSame, progress)) {
            return () -> fit(image, file, quorum.size(), true);
        }
        try (OpenImage opened = inspect(file.tree(), isSame)) {
            Gate storage = opened.connect(isSame);
            if (storage.size() < end && !file.isResizable()) {
                throw new IOException(
                        "it has %d bytes, and the quorum needs %d. Resize it first".formatted(storage.size(), end));
            }
            if (first == 0 && !isBounded) {
                blankCheck(progress).requireBlank(storage, file.name());
            } else {
                long last = isBounded ? Math.min(end, storage.size()) : storage.size();
                blankCheck(progress).requireZeroes(storage, file.name(), first, last);
            }
        }
        Preparation formatting = new ChildFormatter(graph, nodes, drivers, objects, models(), Options.EMPTY)
                .plan(image, file.name(), quorum.size());
        long bytes = end;
        boolean shrinks = !isBounded;
        return () -> {
            fit(file.tree(), file, bytes, shrinks);
            formatting.run();
        };
    }

    /// Whether the operator has created the image. The old child's own image is not reused, because it may be damaged.
    private boolean isUsable(Options image, boolean isSame, Progress progress) throws IOException {
        if (isSame && force && !ChildOptions.isComplete(target)) {
            return false;
        }
        OpenImage opened;
        try {
            opened = OpenImage.open(image.with("force-share", "on"), Inherited.NOTHING.withReadOnly(true), drivers);
        } catch (BlockException _) {
            // The storage is then formatted, if it is empty or may be overwritten.
            return false;
        }
        try (opened) {
            Gate disk = opened.connect(true);
            blankCheck(progress).requireZeroes(disk, target, 0, disk.size());
            return true;
        }
    }

    private OpenImage inspect(Options image, boolean isSame) throws BlockException {
        return OpenImage.open(
                image.with("force-share", isSame ? "on" : "off"), Inherited.NOTHING.withReadOnly(isSame), drivers);
    }

    /// Gives an image a size. A block device or an export may stay larger.
    private void fit(Options image, NewFile file, long bytes, boolean shrinks) throws IOException {
        try (OpenImage opened = OpenImage.open(image, Inherited.NOTHING, drivers)) {
            Gate disk = opened.connect(false);
            if (disk.size() < bytes || (disk.size() > bytes && shrinks && file.isResizable())) {
                disk.resize(bytes);
            }
        }
    }

    /// Returns the nodes of the children that answer requests, the old child first.
    private List<Node> models() {
        return quorum.status().stream()
                .filter(ChildReplacement::isWorking)
                .sorted(Comparator.comparing(it -> !it.name().equals(old.name())))
                .flatMap(it -> Stream.ofNullable(graph.node(it.child().node())))
                .toList();
    }

    private static boolean isRaw(Options layer) {
        return ChildOptions.driver(layer).equals("raw");
    }

    private BlankCheck blankCheck(Progress progress) {
        return new BlankCheck(force, "--force", () -> progress.update(0, quorum.size()));
    }
}
