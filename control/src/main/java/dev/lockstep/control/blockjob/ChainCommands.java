package dev.lockstep.control.blockjob;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.format.ContentId;
import dev.lockstep.block.format.Layer;
import dev.lockstep.block.graph.Access;
import dev.lockstep.block.graph.Change;
import dev.lockstep.block.graph.ClientWrites;
import dev.lockstep.block.graph.EdgeReport;
import dev.lockstep.block.graph.EncryptionRule;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.job.JobTerms;
import dev.lockstep.block.job.LiveOptions;
import dev.lockstep.block.job.LiveWork;
import dev.lockstep.block.job.MergeWork;
import dev.lockstep.block.job.MirrorOptions;
import dev.lockstep.block.job.MirrorWork;
import dev.lockstep.block.job.OnError;
import dev.lockstep.block.job.Relink;
import dev.lockstep.block.job.StreamWork;
import dev.lockstep.block.open.Formats;
import dev.lockstep.block.open.Option;
import dev.lockstep.block.open.Options;
import dev.lockstep.block.open.Referrer;
import dev.lockstep.block.replication.CheckpointUsers;
import dev.lockstep.control.command.Argument;
import dev.lockstep.control.command.Base;
import dev.lockstep.control.command.Command;
import dev.lockstep.control.command.Drain;
import dev.lockstep.control.job.JobArguments;
import dev.lockstep.control.job.JobArguments.Failures;
import dev.lockstep.control.job.JobCommands;
import dev.lockstep.control.job.JobGuard;
import dev.lockstep.control.lookup.Names;
import dev.lockstep.control.lookup.NodeNames;
import dev.lockstep.control.node.ImageChain;
import dev.lockstep.control.node.NodeCommands;
import dev.lockstep.control.node.TargetConsent;
import dev.lockstep.image.BaseRule;
import dev.lockstep.image.Drivers;
import dev.lockstep.image.NewOverlayImage;
import dev.lockstep.image.NewOverlayImage.Below;
import dev.lockstep.image.OverlayRecords;
import dev.lockstep.qmp.ErrorClass;
import dev.lockstep.qmp.QmpException;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;

/// `block-stream` and `block-commit`, which shorten backing chains that are in use.
@SuppressWarnings("InvalidBlockTag")
public final class ChainCommands {
    private final Names names;
    private final Graph graph;
    private final NodeCommands nodes;
    private final JobCommands jobs;

    /// How the new backing image is recorded in the header of the image above it.
    record BackingName(
            @Nullable String backingFile,
            @Argument(otherwise = "true") boolean backingMaskProtocol) {}

    /// Arguments of `block-stream`.
    record Stream(
            @Base JobArguments job,
            String device,
            @Nullable String base,
            @Nullable String baseNode,
            @Base BackingName backing,
            @Nullable String bottom,
            @Argument(otherwise = "\"report\"") OnError onError,
            @Nullable String filterNodeName,

            @Argument(value = TargetConsent.DECRYPT, otherwise = "false")
            boolean decrypt) {}

    /// Arguments of `block-commit`.
    record Commit(
            @Base JobArguments job,
            String device,
            @Nullable String baseNode,
            @Nullable String base,
            @Nullable String topNode,
            @Nullable String top,
            @Base BackingName backing,
            @Argument(otherwise = "\"report\"") OnError onError,
            @Nullable String filterNodeName,

            @Argument(value = TargetConsent.DECRYPT, otherwise = "false")
            boolean decrypt) {}

    public ChainCommands(Names names, NodeCommands nodes, JobCommands jobs) {
        this.names = names;
        this.graph = names.graph();
        this.nodes = nodes;
        this.jobs = jobs;
    }

    public List<Command<?>> commands() {
        return List.of(
                Command.action("block-stream", Stream.class, this::stream),
                Command.action("block-commit", Commit.class, this::commit));
    }

    private void stream(Stream asked) throws QmpException, BlockException {
        notBoth("base", asked.base(), "base-node", asked.baseNode());
        notBoth("base", asked.base(), "bottom", asked.bottom());
        notBoth("bottom", asked.bottom(), "base-node", asked.baseNode());
        Node image = device(asked.device());
        ImageChain chain = ImageChain.of(graph, image);
        Node base = base(asked, chain);
        if (base == null && asked.backing().backingFile() != null) {
            throw new QmpException("Cannot use 'backing-file': '%s' will have no backing image. Omit it, or give a base"
                    .formatted(asked.device()));
        }
        List<Node> copied = base == null
                ? chain.nodes()
                : chain.nodes().subList(0, chain.nodes().indexOf(base));
        requireFree(copied, asked.device());
        for (Node node : copied) {
            if (Names.isCommitFilter(node)) {
                throw new QmpException("Cannot freeze 'backing' link to '%s'".formatted(node.name()));
            }
        }
        if (!(image.bare() instanceof Layer)) {
            throw new QmpException(("Cannot stream into '%s': a %s node cannot record another backing file."
                            + " Take a qcow2 snapshot, and stream into that")
                    .formatted(image.name(), image.driver()));
        }
        if (!asked.decrypt()) {
            EncryptionRule.checkAbove(image, base, image, "Pass decrypt=true to allow that");
        }
        if (base != null) {
            Below _ = recorded(image, base, asked.backing());
        }
        String id = jobs.id(asked.job(), asked.device(), names);
        List<Node> images = new ImageChain(copied).images();
        KeptSnapshots.checkStream(images, base != null);
        LiveOptions options = options(id, images.size(), asked.filterNodeName());
        Options _ = nodes.present(image);
        String lowest = images.getLast().name();
        String name = image.name();
        Relink freeze = makeWritable(image);
        Node streamed = device(asked.device());
        ReadWriteWork<StreamWork> work = ReadWriteWork.of(
                freeze,
                () -> {},
                () -> new StreamWork(options, streamed, base != null, () -> {
                    try (Change _ = beginChange(() -> graph.node(lowest) == null ? name : lowest)) {
                        relink(name, below(lowest), asked.backing());
                        freeze.run();
                    }
                }));
        List<Node> busy = new ArrayList<>(copied);
        busy.add(work.work().filter());
        jobs.start(id, "stream", asked.job().terms(new Failures(asked.onError(), asked.onError()), null), work, busy);
    }

    private Node device(String name) throws QmpException {
        return names.belowTrackers(names.device(name));
    }

    private static void notBoth(String one, @Nullable String first, String other, @Nullable String second)
            throws QmpException {
        if (first != null && second != null) {
            throw new QmpException("'%s' and '%s' cannot be specified at the same time".formatted(one, other));
        }
    }

    private Relink makeWritable(Node image) throws QmpException {
        try {
            return reopenReadWrite(image);
        } catch (BlockException e) {
            throw new QmpException("Block node is read-only");
        }
    }

    /// The highest node that remains below the image, or null.
    private @Nullable Node base(Stream asked, ImageChain chain) throws QmpException {
        if (asked.baseNode() != null) {
            return chain.named(names.node(null, asked.baseNode()).name());
        } else if (asked.base() != null) {
            return chain.named(chain.ofFile(asked.base(), nodes.nodeNames()).name());
        }
        return asked.bottom() == null
                ? null
                : ImageChain.below(
                        graph, image(chain, asked.bottom(), null, chain.nodes().getFirst()));
    }

    /// The current backing image of a node, or null.
    private @Nullable Node below(String name) {
        Node node = graph.node(name);
        return node == null ? null : ImageChain.below(graph, node);
    }

    /// @param device the name under which the command refers to the top node
    private void requireFree(List<Node> wanted, String device) throws QmpException, BlockException {
        for (Node node : wanted) {
            CheckpointUsers.requireNoBuffer(graph, node);
            jobs.requireFree(node.name(), node.equals(device(device)) ? device : node.name());
        }
    }

    private void commit(Commit asked) throws QmpException, BlockException {
        notBoth("base", asked.base(), "base-node", asked.baseNode());
        notBoth("top", asked.top(), "top-node", asked.topNode());
        if (names.deviceOrNull(asked.device()) == null) {
            throw new QmpException(ErrorClass.DEVICE_NOT_FOUND, "Device '%s' not found".formatted(asked.device()));
        }
        Node disk = device(asked.device());
        ImageChain chain = ImageChain.of(graph, disk);
        List<Node> images = chain.images();
        Node top = chain.imageAt(image(chain, asked.topNode(), asked.top(), images.getFirst()));
        Node bottom = chain.imageAt(image(chain, asked.baseNode(), asked.base(), images.getLast()));
        int layers = images.indexOf(bottom) - images.indexOf(top);
        if (layers <= 0) {
            throw new QmpException("The base '%s' is not below the top '%s'".formatted(bottom.name(), top.name()));
        }
        if (!asked.decrypt()) {
            EncryptionRule.checkAbove(top, bottom, bottom, "Use block-stream, or pass decrypt=true");
        }
        boolean active = top.equals(images.getFirst());
        requireFree(chain.between(active ? disk : top, bottom), asked.device());
        if (active) {
            checkActive(asked, disk);
        } else {
            Node overlay = images.get(images.indexOf(top) - 1);
            requireFree(List.of(overlay), asked.device());
            if (Formats.isFormat(overlay.driver()) && !(overlay.bare() instanceof Layer)) {
                throw new QmpException(
                        ("Cannot commit '%s': its overlay '%s' is a %s image, which cannot record another backing file."
                                        + " Include the overlay in the commit")
                                .formatted(top.name(), overlay.name(), overlay.driver()));
            }
            Below _ = recorded(overlay, bottom, asked.backing());
        }
        String id = jobs.id(asked.job(), asked.device(), names);
        LiveOptions options = options(id, layers, asked.filterNodeName());
        List<Node> committed = images.subList(images.indexOf(top), images.indexOf(bottom) + 1);
        JobGuard guard = JobGuard.ofCommit(graph, committed);
        // An export of the base may serve the result later, as that of a mirror's target may.
        List<Gate> exempt = new ArrayList<>(names.exports().idleEdgesOf(bottom));
        exempt.addAll(JobGuard.backupEdges(graph, bottom));
        guard.checkAll(graph, exempt);
        KeptSnapshots.checkCommit(committed, active);
        if (asked.base() == null && asked.baseNode() == null) {
            requireTrustedNames(committed);
        }
        for (Node changed : committed.subList(1, committed.size())) {
            // Another overlay gets no old data from a commit, even if it is open in this graph.
            BaseRule.check(nodes.nodeNames().asChild(changed), filesOf(images));
        }
        Options topOptions = nodes.nodeNames().asChild(top);
        Options baseOptions = nodes.nodeNames().asChild(bottom);
        nodes.switches().requireOutsidePair(baseOptions);
        List<String> merged = filesOf(committed);
        Relink freeze = reopenReadWrite(bottom);
        chain = ImageChain.of(graph, device(asked.device()));
        Node base = chain.images().get(images.indexOf(bottom));
        Node highest = chain.images().get(images.indexOf(top));
        List<Node> busy = new ArrayList<>(chain.between(highest, base));
        busy.add(chain.nodes().getFirst());
        // Filters above the named node remain.
        Node first = image(chain, asked.topNode(), null, chain.nodes().getFirst());
        ContentId baseId = ContentId.between(chain.images().get(images.indexOf(bottom) - 1), base);
        Relink relink = () -> {
            try (Change _ = beginChange(highest::name)) {
                for (Node above = above(highest); above != null; above = above(highest)) {
                    relink(above.name(), base, asked.backing());
                }
                baseId.completeCommit();
                freeze.run();
            }
            nodes.recordOverlaysOf(base);
            BaseRule.committed(topOptions, merged, baseOptions, false);
        };
        MirrorOptions pivot =
                new MirrorOptions(null, false, false, MirrorOptions.GRANULARITY_DEFAULT, true, (_, to) -> {
                    // This precedes the switch, because a server that restarts after it must be able to write the base.
                    BaseRule.committed(topOptions, merged, baseOptions, false);
                    return to;
                });
        baseId.setPostponed(true);
        LiveWork work = ReadWriteWork.of(
                () -> {
                    baseId.setPostponed(false);
                    // The guest is suspended while the base is reopened, and must not wait for this flush.
                    image(base.name()).device().flush();
                    freeze.run();
                    nodes.recordOverlaysOf(base);
                },
                baseId::completeCommit,
                () -> active
                        ? new MirrorWork(options, first, grown(base, first), pivot)
                        : new MergeWork(options, highest, grown(base, highest), relink));
        JobTerms terms = asked.job().terms(new Failures(asked.onError(), asked.onError()), null);
        jobs.promise(id, work);
        jobs.guard(id, guard, names);
        jobs.startPromised(id, "commit", terms, work, busy);
    }

    private List<String> filesOf(List<Node> images) {
        return images.stream()
                .flatMap(it -> Referrer.of(graph, it).places().stream())
                .toList();
    }

    /// Fails if only an image's word leads to the base of a commit. A public backing file may only be read.
    private void requireTrustedNames(List<Node> committed) throws BlockException {
        for (int at = 0; at + 1 < committed.size(); at++) {
            Node image = committed.get(at);
            Node.Reference named = image.reference("backing");
            boolean isGiven = !committed.get(at + 1).name().startsWith("#")
                    || nodes.described(image).find("backing.file") != null;
            if (named != null && !isGiven) {
                Drivers.NAMES.check(Referrer.of(graph, image), named.name(), false);
            }
        }
    }

    /// An active commit replaces the disk by the base, and changes no image's header.
    private void checkActive(Commit asked, Node disk) throws QmpException {
        Node above = above(disk);
        if (above != null) {
            throw new QmpException(
                    "Node '%s' is a backing image of '%s': give it as 'top-node', and the highest image as 'device'"
                            .formatted(disk.name(), above.name()));
        } else if (asked.backing().backingFile() != null) {
            throw new QmpException(
                    "Cannot use 'backing-file': '%s' has no overlay to record it. Omit it".formatted(disk.name()));
        }
    }

    private Node image(ImageChain chain, @Nullable String name, @Nullable String file, Node otherwise)
            throws QmpException {
        if (name != null) {
            return name.equals(chain.nodes().getFirst().name()) ? chain.nodes().getFirst() : chain.named(name);
        }
        return file == null ? otherwise : chain.ofFile(file, nodes.nodeNames());
    }

    /// An overlay whose backing image is `node`, or null.
    private @Nullable Node above(Node node) {
        return graph.edges().stream()
                .filter(edge -> edge.target().equals(node) && edge.role().equals("backing"))
                .map(EdgeReport::parent)
                .filter(Objects::nonNull)
                .findFirst()
                .orElse(null);
    }

    private LiveOptions options(String id, int layers, @Nullable String filterName) throws QmpException {
        return CopyCommands.options(graph, id, layers, LiveOptions.Requests.IN_CHAINS, filterName);
    }

    /// Reopens a read-only image read-write, and its file and data file if necessary.
    ///
    /// @return an action that makes them read-only again, if they still exist
    private Relink reopenReadWrite(Node image) throws BlockException {
        if (!image.device().capabilities().readOnly()) {
            return () -> {};
        }
        List<String> thawed = new ArrayList<>();
        for (String role : List.of("file", "data-file")) {
            Gate edge = image.children().get(role);
            Node file = edge == null ? null : graph.target(edge);
            if (file != null
                    && !graph.isLeftToUsers(file)
                    && file.device().capabilities().readOnly()) {
                thawed.add(file.name());
            }
        }
        thawed.add(image.name());
        reopen(thawed, false);
        return () -> reopen(thawed.reversed(), true);
    }

    private void reopen(List<String> called, boolean readOnly) throws BlockException {
        Node[] order = called.stream().map(graph::node).filter(Objects::nonNull).toArray(Node[]::new);
        try (Change change = graph.change(Drain.TIMEOUT, order)) {
            for (Node node : order) {
                Options before = nodes.presentAlone(node);
                Options after = before.without("auto-read-only").with("read-only", new Option.Bool(readOnly));
                NodeCommands.checkFile(
                        ScopedValue.where(ClientWrites.REOPEN_TIMEOUT, Drain.TIMEOUT)
                                .call(() -> nodes.reopen(change, node, before, after)),
                        after);
            }
            change.commit();
        }
    }

    /// Grows a base that is smaller than the image to commit.
    private Node grown(Node base, Node disk) throws BlockException {
        // The overlay's view of a volume that was extended still ends where the volume did.
        long before = graph.nodes().stream()
                .map(node -> node.children().get("backing"))
                .filter(backing -> backing != null && base.equals(graph.target(backing)))
                .mapToLong(Gate::size)
                .reduce(base.device().size(), Math::min);
        if (before < disk.device().size()) {
            Gate edge = graph.connect(base, "block-commit", Access.committing());
            try (Change change = graph.change(Drain.TIMEOUT, base)) {
                if (edge.remeasure() < disk.device().size()) {
                    edge.resize(disk.device().size());
                }
                if (edge.growsWithStaleData()) {
                    // The overlay reads zeroes past the end of its base, and must continue to.
                    Gate extended = change.gate(base);
                    extended.zero(before, disk.device().size() - before, WriteFlag.NONE);
                }
                change.remeasure();
                change.commit();
            } finally {
                graph.disconnect(edge);
            }
        }
        return base;
    }

    private Node image(String name) throws BlockException {
        Node image = graph.node(name);
        if (image == null) {
            throw new BlockException(Kind.INVALID, "node '%s' is gone".formatted(name));
        }
        return image;
    }

    /// Changes an image's backing image. A read-only image is reopened read-write meanwhile, to update its header.
    private void relink(String name, @Nullable Node base, BackingName backing) throws BlockException {
        Relink freeze = reopenReadWrite(image(name));
        try {
            link(image(name), base, backing);
        } finally {
            freeze.run();
        }
    }

    /// Begins a change of the chain from an image upwards, at the end of a job. It retries until requests drain,
    /// letting them through between attempts. Another job may reopen the image meanwhile, so it is looked up by
    /// name each time.
    private Change beginChange(Supplier<String> name) throws BlockException {
        while (true) {
            try {
                return graph.change(Drain.TIMEOUT, image(name.get()));
            } catch (BlockException e) {
                if (e.kind() != Kind.TIMEOUT && e.kind() != Kind.GONE) {
                    throw e;
                }
            }
        }
    }

    /// The name and format under which `image` is to record `base`.
    ///
    /// @throws BlockException if no name was given and none can open `base`
    private Below recorded(Node image, Node base, BackingName asked) throws BlockException {
        String given = asked.backingFile();
        NodeNames named = nodes.nodeNames();
        Below below = given == null
                ? named.asBackingOf(image, base)
                : new Below(given, NewOverlayImage.formatOf(graph, base));
        boolean protocol = !asked.backingMaskProtocol()
                && base.children().isEmpty()
                && !below.file().startsWith("json:");
        return protocol ? new Below(below.file(), base.driver()) : below;
    }

    private void link(Node image, @Nullable Node base, BackingName backing) throws BlockException {
        try (Change change = beginChange(image::name)) {
            Options before = nodes.presentAlone(image);
            Option below = base == null ? new Option.Nothing() : new Option.Text(base.name());
            if (image.bare() instanceof Layer) {
                Below name = base == null ? null : recorded(image, base, backing);
                OverlayRecords.changeBacking(
                        graph, image, name == null ? null : name.file(), name == null ? null : name.format());
            }
            Node _ = nodes.reopen(change, image, before, before.with("backing", below));
            change.commitSwitch();
        }
    }
}
