package dev.lockstep.it.contract;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.Records;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.open.Inherited;
import dev.lockstep.block.open.Opened;
import dev.lockstep.block.open.Option;
import dev.lockstep.block.open.Options;
import dev.lockstep.block.open.QuorumEdge;
import dev.lockstep.block.open.Registry;
import dev.lockstep.block.quorum.ChildStatus;
import dev.lockstep.block.quorum.Preparation;
import dev.lockstep.block.quorum.QuorumDevice;
import dev.lockstep.block.quorum.state.HostStates;
import dev.lockstep.block.quorum.state.StateLayout;
import dev.lockstep.it.contract.Cell.Kind;
import dev.lockstep.it.contract.Cell.Part;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Objects;
import java.util.stream.Collectors;
import org.jspecify.annotations.Nullable;

/// A quorum of local files with default options. A child is unplugged by removing the link to its directory.
final class Quorum extends Redundancy {
    /// Where the write-intent bitmap begins in a state file.
    private static final long BITMAP_AT = 512 << 10;

    /// Where the log of the checksums begins in a state file. Their table follows it.
    private static final int CHECKSUMS_AT = 16 << 20;

    private static final String STATE = IMAGE + ".quorum";

    private final Graph graph = new Graph();
    private @Nullable Opened opened;

    Quorum(Cell cell, Path directory, Judge judge) {
        super(cell, directory, judge);
    }

    @Override
    List<String> files(Part part) {
        return List.of(part == Part.DATA ? IMAGE : STATE);
    }

    @Override
    boolean holds(Part part, long offset) {
        Part stored = offset < BITMAP_AT ? Part.STATE : offset < CHECKSUMS_AT ? Part.BITMAP : Part.CHECKSUMS;
        return part == Part.DATA ? super.holds(part, offset) : part == stored;
    }

    @Override
    int firstChecksum() {
        return CHECKSUMS_AT + StateLayout.LOG_BYTES;
    }

    @Override
    UnsyncedChecksums watchChecksums(int copy) throws IOException {
        return new UnsyncedChecksums(host(copy).resolve(STATE), CHECKSUMS_AT);
    }

    private Path link(int copy) {
        return directory.resolve("drive-" + name(copy));
    }

    @Override
    void create() throws IOException {
        start();
        recover();
    }

    @Override
    void start() throws IOException {
        for (int copy : copies()) {
            if (!Files.exists(link(copy))) {
                Files.createSymbolicLink(link(copy), host(copy));
            }
        }
        if (opened == null) {
            open();
        }
    }

    private void open() throws BlockException {
        List<Option> children = copies().stream().<Option>map(this::child).toList();
        Options tree = Options.EMPTY
                .with("driver", "quorum")
                .with("children", new Option.Items(children))
                .with("vote-threshold", cell.has(Kind.QUORUM_3) ? "2" : "1");
        opened = Registry.ofCore().open(graph, tree, Inherited.NOTHING);
    }

    private Options child(int copy) {
        return Options.EMPTY
                .with("driver", "file")
                .with("filename", link(copy).resolve(IMAGE).toString());
    }

    private QuorumDevice device() {
        return (QuorumDevice) Objects.requireNonNull(opened).root().bare();
    }

    private ChildStatus status(int copy) {
        return device().status().stream()
                .filter(it -> it.name().endsWith(name(copy) + "/" + IMAGE))
                .findFirst()
                .orElseThrow();
    }

    @Override
    BlockDevice client() {
        return new Gate(Records.alternating(device()));
    }

    @Override
    void stop(List<Integer> copies) throws IOException {
        close();
        if (copies.size() == 1) {
            Files.delete(link(copies.getFirst()));
            open();
        }
    }

    @Override
    void crash(List<Integer> copies) {
        List<String> places =
                copies().stream().map(it -> link(it).resolve(IMAGE).toString()).toList();
        List<FaultyDrive> serverState = HostStates.usual().find(places).stream()
                .map(it -> new FaultyDrive(FaultyDrive.Kind.POWERLESS, it, 0))
                .toList();
        try {
            assertFalse(serverState.isEmpty(), "the server has no state file");
            close();
        } catch (BlockException _) {
            // The drives reject the last flush.
        } finally {
            serverState.forEach(FaultyDrive::close);
        }
    }

    @Override
    void recover() {
        int victim = cell.victim();
        until("all children in sync", () -> {
            if (!Files.exists(image(victim))) {
                if (status(victim).problem() == null) {
                    return false;
                }
                createImage(victim, device().size());
                device().replace(
                                status(victim).name(),
                                QuorumEdge.beside(
                                        graph, Objects.requireNonNull(opened).root(), Registry.ofCore(), child(victim)),
                                Preparation.NONE,
                                (_, _) -> {});
            }
            // The resync cannot copy a block that no child has, until the client writes it again.
            boolean hasLostBlock =
                    judge.waives(Clause.GOOD_COPY) && status(victim).state() == ChildStatus.State.DAMAGED;
            return hasLostBlock
                    || device().status().stream().allMatch(it -> it.state().compareTo(ChildStatus.State.DAMAGED) <= 0);
        });
    }

    @Override
    void grow(long bytes) throws BlockException {
        device().resize(bytes);
    }

    @Override
    boolean verify() throws BlockException {
        return device().verify(false, null, (_, _) -> {}) == 0
                && device().status().stream().allMatch(it -> it.state() == ChildStatus.State.IN_SYNC)
                && device().stateProblems().isEmpty()
                && device().uncheckedBytes().orElseThrow() == 0;
    }

    @Override
    void repair() throws BlockException {
        assertEquals(0, device().verify(true, null, (_, _) -> {}), "the bytes whose repair needs --prefer");
    }

    @Override
    public void close() throws BlockException {
        Opened last = opened;
        opened = null;
        if (last != null) {
            last.close();
        }
    }

    @Override
    public String toString() {
        return opened == null
                ? ""
                : device().status().stream()
                        .map(it -> "%n    %s: %s".formatted(it.state(), it.problem()))
                        .collect(Collectors.joining(
                                "", "", "; " + device().stateProblems() + ", unchecked: " + device().uncheckedBytes()));
    }
}
