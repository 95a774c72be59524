package dev.lockstep.block.replication;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.drive.SimulatedDrive;
import dev.lockstep.block.drive.SimulatedDrive.Fault;
import dev.lockstep.block.drive.SimulatedFile;
import dev.lockstep.block.filter.fault.FaultDevice;
import dev.lockstep.block.graph.Access;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.open.Inherited;
import dev.lockstep.block.open.Opened;
import dev.lockstep.block.open.Options;
import dev.lockstep.block.open.Registry;
import dev.lockstep.block.qcow2.create.CreateOptions;
import dev.lockstep.block.qcow2.create.Preallocation;
import dev.lockstep.block.qcow2.create.Qcow2Creator;
import dev.lockstep.block.qcow2.layout.CompressionType;
import dev.lockstep.block.qed.QedCreator;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Random;
import java.util.TreeMap;
import java.util.concurrent.atomic.AtomicLong;

/// The graph of one daemon of docs/colo-qmp.md, on drives that outlive it. The lists have one entry for each disk.
final class ColoHost {
    static final int SIZE = 192 << 10;

    private static final Registry DRIVERS = Registry.ofCore().with("replication", ReplicationOpener::read);
    private static final CreateOptions OVERLAY = new CreateOptions(
            SIZE, 3, 4096, 16, null, null, false, false, CompressionType.DEFLATE, null, false, Preallocation.OFF, null);

    final AtomicLong power = new AtomicLong(Long.MAX_VALUE);
    final Map<String, SimulatedFile> drives = new TreeMap<>();
    final List<Gate> guests = new ArrayList<>();

    /// A secondary's exports of its target disks.
    final List<Gate> targets = new ArrayList<>();

    /// A secondary's target disks, or a primary's links.
    final List<FaultDevice> faults = new ArrayList<>();

    final Graph graph = new Graph();
    Replication replication = new Replication(graph, graph::node, _ -> {});
    String format = "qcow2";
    String targetName = "secondary.raw";

    void openSecondary(int disks) throws BlockException {
        for (int disk = 0; disk < disks; disk++) {
            faults.add(new FaultDevice(new Gate(drive("disk" + disk, SIZE))));
            Node target = add("disk" + disk, targetName, faults.getLast());
            for (String name : List.of("active" + disk, "hidden" + disk)) {
                if (!drives.containsKey(name)) {
                    createOverlay(new Gate(drive(name, 0)));
                }
                add(name, "", drive(name, 0));
            }
            replication.recover(open(
                    disk,
                    "driver=replication,node-name=replica#,mode=secondary,top-id=top#,file.driver=" + format
                            + ",file.file=active#,file.backing.driver=" + format + ",file.backing.file=hidden#,"
                            + "file.backing.backing=disk#"));
            openGuest(disk, "children.0=replica#");
            targets.add(graph.connect(target, "primary", Access.shared(false)));
        }
    }

    private void createOverlay(Gate file) throws BlockException {
        if (format.equals("qed")) {
            QedCreator.create(file, new dev.lockstep.block.qed.CreateOptions(SIZE, 4096, 2, null, null));
        } else {
            Qcow2Creator.create(file, null, OVERLAY);
        }
    }

    void openPrimary(ColoHost secondary, int timeoutSeconds) throws BlockException {
        for (int disk = 0; disk < secondary.targets.size(); disk++) {
            faults.add(new FaultDevice(secondary.targets.get(disk)));
            add("link" + disk, "", faults.getLast());
            add("disk" + disk, "", drive("disk" + disk, SIZE));
            open(disk, "driver=replication,node-name=replica#,mode=primary,file=link#,timeout=" + timeoutSeconds);
            openGuest(disk, "children.0=disk#,children.1.driver=raw,children.1.file=replica#");
        }
    }

    private void openGuest(int disk, String children) throws BlockException {
        Node top = open(disk, "driver=quorum,node-name=top#,vote-threshold=1,read-pattern=fifo," + children);
        guests.add(graph.connect(top, "guest", Access.shared(false)));
    }

    SimulatedFile drive(String name) {
        return Objects.requireNonNull(drives.get(name));
    }

    private SimulatedFile drive(String name, int size) {
        return drives.computeIfAbsent(name, _ -> new SimulatedDrive(name, power).sparseFile(size));
    }

    private Node add(String name, String filename, BlockDevice device) throws BlockException {
        Node node = new Node(name, "memory", filename, device, Map.of());
        graph.add(node);
        return node;
    }

    private Node open(int disk, String text) throws BlockException {
        Options options = Options.EMPTY;
        for (String pair : text.replace("#", Integer.toString(disk)).split(",", -1)) {
            int equals = pair.indexOf('=');
            options = options.with(pair.substring(0, equals), pair.substring(equals + 1));
        }
        Opened opened = DRIVERS.open(graph, options, Inherited.NOTHING);
        Node root = opened.root();
        opened.leaveToGraph();
        return root;
    }

    List<Stage> stages() {
        return ReplicationStatus.ofAll(graph).stream()
                .map(ReplicationStatus::stage)
                .toList();
    }

    void awaitCommits() {
        await().pollInterval(Duration.ofMillis(1)).until(() -> !stages().contains(Stage.COMMITTING));
    }

    void repairDrives() {
        drives.values().forEach(file -> file.drive().set(Fault.NONE));
    }

    /// Shuts down as the daemon does. Nothing reaches the drives once the power has failed.
    ///
    /// @return whether the shutdown was clean
    boolean shutDown(Random random) {
        boolean clean = true;
        replication.close();
        for (List<Gate> exports : List.of(guests, targets)) {
            exports.forEach(graph::disconnect);
            exports.forEach(edge -> edge.fail(new BlockException(BlockException.Kind.GONE, "disconnected")));
            exports.clear();
        }
        try {
            graph.leaveAllToUsers();
        } catch (BlockException _) {
            clean = false;
        }
        assertEquals(List.of(), graph.nodes());
        faults.clear();
        replication = new Replication(graph, graph::node, _ -> {});
        drives.values().forEach(file -> file.drive().restart(random));
        return power.getAndSet(Long.MAX_VALUE) >= 0 && clean;
    }
}
