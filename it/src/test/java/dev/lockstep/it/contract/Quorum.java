package dev.lockstep.it.contract;

import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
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
import dev.lockstep.it.contract.Cell.Kind;
import dev.lockstep.it.contract.Cell.Part;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Objects;
import java.util.stream.Collectors;
import org.jspecify.annotations.Nullable;

/// A quorum of local files with its state beside each. A child is unplugged by removing the link to its directory.
final class Quorum extends Redundancy {
    /// Where the write-intent bitmap begins in a state file.
    private static final long BITMAP_AT = 512 << 10;

    private final Graph graph = new Graph();
    private @Nullable Opened opened;

    Quorum(Cell cell, Path directory, Judge judge) {
        super(cell, directory, judge);
    }

    @Override
    List<String> files(Part part) {
        return List.of(part == Part.DATA ? IMAGE : IMAGE + ".quorum");
    }

    @Override
    boolean holds(Part part, long offset) {
        return super.holds(part, offset) && (part == Part.BITMAP) == (offset >= BITMAP_AT);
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
        Options tree = Options.EMPTY.with("driver", "quorum").with("children", new Option.Items(children));
        tree = cell.has(Kind.QUORUM_VOTE)
                ? tree.with("vote-threshold", "2").with("rewrite-corrupted", "on")
                : tree.with("vote-threshold", "1").with("read-pattern", "fifo").with("resync", "on");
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
        return new Gate(device());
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
        try {
            close();
        } catch (BlockException _) {
            // The drives reject the last flush.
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
            boolean isCurrent =
                    device().status().stream().allMatch(it -> it.state().compareTo(ChildStatus.State.DAMAGED) <= 0);
            if (!isCurrent && judge.waives(Clause.DECIDED)) {
                repair();
            }
            return isCurrent;
        });
    }

    @Override
    void grow(long bytes) throws BlockException {
        device().resize(bytes);
    }

    @Override
    boolean verify() throws BlockException {
        return device().verify(false, null, (_, _) -> {}) == 0
                && device().status().stream().allMatch(it -> it.state() == ChildStatus.State.IN_SYNC);
    }

    @Override
    void repair() throws BlockException {
        if (device().verify(true, null, (_, _) -> {}) > 0) {
            judge.breach(Clause.DECIDED, "the repair needs --prefer");
            int good = cell.victim() == 0 ? copies().getLast() : 0;
            assertEquals(0, device().verify(true, status(good).name(), (_, _) -> {}));
        }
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
                        .collect(Collectors.joining());
    }
}
