package dev.lockstep.cli.quorum.host;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Closer;
import dev.lockstep.block.Shutdown;
import dev.lockstep.block.encryption.DiskEncryption;
import dev.lockstep.block.encryption.EncryptionKey;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.open.ImageName;
import dev.lockstep.block.open.Inherited;
import dev.lockstep.block.open.Option;
import dev.lockstep.block.open.Options;
import dev.lockstep.block.quorum.ChildStatus;
import dev.lockstep.block.quorum.ChildStatus.State;
import dev.lockstep.block.quorum.QuorumDevice;
import dev.lockstep.cli.common.CalledAs;
import dev.lockstep.control.Daemon;
import dev.lockstep.image.Drivers;
import dev.lockstep.image.OpenImage;
import dev.lockstep.image.QuorumTree;
import dev.lockstep.nbd.Export;
import dev.lockstep.qmp.CommandType;
import dev.lockstep.qmp.QmpServer;
import java.io.Closeable;
import java.io.IOException;
import java.time.InstantSource;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.Set;
import org.jspecify.annotations.Nullable;

/// The quorum on its server, in a daemon that lasts until this host stops or hands over.
public final class OpenQuorum implements Closeable {
    /// The disk's name in monitor commands, as with `lockstep nbd`.
    private static final String DEVICE = "disk";

    private static final Set<State> LAGGING = Set.of(State.OUTDATED, State.FAILED, State.OFFLINE);

    /// The daemon's commands. It does not listen.
    final QmpServer monitor = newMonitor();

    /// The edge that the clients of all hosts use.
    final Gate disk;

    private final Daemon daemon = new Daemon(monitor);
    private final HostOptions options;
    private final OpenImage image;
    private final QuorumDevice quorum;

    /// @param preferred the child that wins a split brain, or null
    OpenQuorum(HostOptions options, Layout.Members members, @Nullable Child preferred) throws IOException {
        this.options = options;
        try {
            daemon.scheduleScrubs(options.scrubs());
            Options tree = tree(
                            members.children().stream().map(options::sourceOf).toList(), members.threshold())
                    .with("node-name", options.name())
                    .with("io-timeout", new Option.Whole(options.ioTimeout().toSeconds()));
            tree = preferred == null ? tree : tree.with("prefer", options.sourceOf(preferred));
            image = OpenImage.open(
                    daemon.graph(),
                    withFormat(tree, members.format()),
                    Inherited.NOTHING.withUnmap(true),
                    Drivers.all());
            image.options().forEach(daemon::describe);
            image.leaveToGraph();
            disk = image.connect(false);
            // The layout proves a random key, so that a damaged header does not keep the quorum from its repair.
            EncryptionKey key = options.diskKey();
            if (key != null && key.id().equals(EncryptionKey.PASSWORD_ID)) {
                new DiskEncryption(options.name(), key).check(disk);
            }
            quorum = (QuorumDevice)
                    Objects.requireNonNull(daemon.graph().node(options.name())).bare();
        } catch (IOException | RuntimeException e) {
            Closer.closeQuietly(daemon);
            throw e;
        }
    }

    /// Returns the options of a quorum of paths and URIs.
    public static Options tree(List<String> sources, int threshold) throws BlockException {
        List<Option> children = new ArrayList<>();
        for (String source : sources) {
            children.add(QuorumTree.child(source));
        }
        return Options.EMPTY
                .with("driver", "quorum")
                .with("vote-threshold", new Option.Whole(threshold))
                .with("children", new Option.Items(children));
    }

    /// Returns the options of the image that a quorum stores.
    public static Options withFormat(Options quorum, String format) {
        return ImageName.withFormat(Options.EMPTY.with("file", quorum), format);
    }

    private static QmpServer newMonitor() {
        return new QmpServer(CalledAs.PROCESS.qmpVersion(), InstantSource.system());
    }

    /// Returns the commands that the monitor of an open quorum has.
    static List<CommandType> commands() throws IOException {
        try (QmpServer monitor = newMonitor();
                Daemon _ = new Daemon(monitor)) {
            return monitor.commands();
        }
    }

    /// Shows the disk in the daemon's queries, with the statistics of this host's clients.
    void list(Export export) {
        daemon.list(DEVICE, disk, export);
    }

    /// Returns the members that the quorum has now. It does not block.
    Layout.Members members(Layout.Members before) {
        List<Child> children = new ArrayList<>();
        List<Child> lagging = new ArrayList<>();
        for (ChildStatus status : quorum.status()) {
            Child child = childOf(status, before);
            if (status.isMember()) {
                children.add(child);
            }
            if (status.isMember() && LAGGING.contains(status.state())) {
                lagging.add(child);
            }
        }
        List<Child> joining =
                before.joining().stream().filter(it -> !children.contains(it)).toList();
        return new Layout.Members(before.format(), quorum.options().threshold(), children, joining, lagging);
    }

    /// Returns the members with one more child that is about to be added. Earlier ones stay if they are being filled.
    Layout.Members membersWith(Layout.Members before, Child next) {
        Layout.Members now = members(before);
        List<Child> joining = new ArrayList<>(
                quorum.status().stream().map(it -> childOf(it, before)).toList());
        joining.remove(next);
        joining.add(next);
        joining.removeAll(now.children());
        return new Layout.Members(now.format(), now.threshold(), now.children(), joining, now.lagging());
    }

    /// Returns whether the quorum is below its threshold only for want of other hosts. It does not block.
    boolean lacksHosts(Layout.Members known) {
        List<ChildStatus> members =
                quorum.status().stream().filter(ChildStatus::isMember).toList();
        List<String> lost = members.stream()
                .filter(it -> it.state() == State.FAILED || it.state() == State.OFFLINE)
                .map(it -> childOf(it, known).host())
                .toList();
        long lostHere = lost.stream()
                .filter(it -> it.isEmpty() || it.equals(options.host()))
                .count();
        int spare = members.size() - quorum.options().threshold();
        return lost.size() > spare && lostHere <= spare;
    }

    private Child childOf(ChildStatus status, Layout.Members known) {
        return known.all().stream()
                .filter(it -> options.sourceOf(it).equals(status.name()))
                .findFirst()
                .orElseGet(() -> Child.parse(status.name(), options.host()));
    }

    /// Flushes and closes the quorum. No client may have a write in flight.
    @Override
    public void close() throws IOException {
        Shutdown.run("the quorum", image::prepareStop, () -> {
            daemon.cancelJobs();
            daemon.unlist(DEVICE);
            try (monitor;
                    daemon) {
                image.close();
            }
        });
    }
}
