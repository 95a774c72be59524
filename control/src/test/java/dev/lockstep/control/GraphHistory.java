package dev.lockstep.control;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.open.Inherited;
import dev.lockstep.block.open.Opened;
import dev.lockstep.block.open.Options;
import dev.lockstep.block.open.Registry;
import dev.lockstep.block.qcow2.create.CreateOptions;
import dev.lockstep.block.qcow2.create.Qcow2Creator;
import dev.lockstep.image.JsonOptions;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.qmp.QmpException;
import dev.lockstep.qmp.QmpServer;
import java.io.IOException;
import java.io.RandomAccessFile;
import java.nio.file.Path;
import java.time.InstantSource;
import java.util.ArrayList;
import java.util.List;
import java.util.Random;
import java.util.concurrent.locks.LockSupport;

/// Applies a sequence of changes to a daemon's block graph while clients use it.
///
/// Below the exported node `disk` is a stack of nodes: filters, snapshots, and at the bottom a quorum that reads
/// from its first child. Each step adapts to the current stack, so a sequence stays valid when steps are removed.
final class GraphHistory implements AutoCloseable {
    private static final int SIZE = 3 << 20;
    private static final long STEP_NANOS = 3_000_000;

    /// The kinds of graph change.
    enum Step {
        FILTER,
        UNFILTER,
        SNAPSHOT,
        REOPEN_TOP,
        REOPEN_FILE,
        REOPEN_WRONGLY,
        DELETE_USED,
        ADD_CHILD,
        REMOVE_CHILD
    }

    private final Path directory;
    private final QmpServer monitor = new QmpServer(new QmpServer.Version(0, 0, 0), InstantSource.system());
    private final Daemon daemon = new Daemon(monitor);
    private final List<String> commands = new ArrayList<>();

    /// The stack of nodes, from top to bottom.
    private final List<String> stack = new ArrayList<>(List.of("quorum"));

    private final List<String> moreChildren = new ArrayList<>();
    private int made;

    GraphHistory(Path directory) {
        this.directory = directory;
    }

    /// Runs the steps in order.
    ///
    /// @return the failure and the commands that preceded it, or empty on success
    String run(List<Step> steps, Random random) throws IOException, InterruptedException {
        begin();
        NbdUri uri = NbdUri.parse("nbd+unix:///disk?socket=" + directory.resolve("nbd.sock"));
        VerifiedLoad load = new VerifiedLoad(uri, random);
        String failure = "";
        try (load) {
            for (Step step : steps) {
                apply(step);
                LockSupport.parkNanos(STEP_NANOS); // lets the clients find the new graph
                if (!load.failures().isEmpty()) {
                    break;
                }
            }
        } catch (IOException | RuntimeException e) {
            failure = e + "\n";
        }
        failure += String.join("\n", load.failures());
        return failure.isEmpty() ? "" : failure + "\nafter\n" + String.join("\n", commands);
    }

    private void begin() throws IOException, InterruptedException {
        file("bottom");
        execute("blockdev-add", """
            {"driver": "quorum", "node-name": "quorum", "vote-threshold": 1,
             "read-pattern": "fifo", "children": ["bottom"]}\
            """);
        execute("blockdev-add", top("quorum", "ignore"));
        execute("nbd-server-start", address());
        execute("block-export-add", """
            {"type": "nbd", "id": "guest", "node-name": "disk", "writable": true}\
            """);
    }

    private String address() {
        return """
            {"addr": {"type": "unix", "data": {"path": "%s"}}}\
            """.formatted(directory.resolve("nbd.sock"));
    }

    private void apply(Step step) throws IOException, InterruptedException {
        switch (step) {
            case FILTER -> {
                String name = "filter" + made++;
                execute("blockdev-add", """
                    {"driver": "copy-on-read", "node-name": "%s", "file": "%s"}\
                    """.formatted(name, stack.getFirst()));
                reopen(top(name, "ignore"));
                stack.addFirst(name);
            }
            case UNFILTER -> {
                if (stack.getFirst().startsWith("filter")) {
                    reopen(top(stack.get(1), "ignore"));
                    delete(stack.removeFirst());
                }
            }
            case SNAPSHOT -> snapshot("overlay" + made++);
            case REOPEN_TOP -> reopen(top(stack.getFirst(), "unmap"));
            case REOPEN_FILE -> reopen(description("bottom", ", \"discard\": \"unmap\""));
            case REOPEN_WRONGLY -> {
                refuse("blockdev-reopen", options(top("nowhere", "ignore")));
                stack.forEach(this::refuseToReopen);
            }
            case DELETE_USED -> usedNodes().forEach(this::refuseToDelete);
            case ADD_CHILD -> {
                String name = "child" + made++;
                file(name);
                execute("x-blockdev-change", "{\"parent\": \"quorum\", \"node\": \"%s\"}", name);
                moreChildren.add(name);
            }
            case REMOVE_CHILD -> {
                if (!moreChildren.isEmpty()) {
                    execute(
                            "x-blockdev-change",
                            "{\"parent\": \"quorum\", \"child\": \"children.%s\"}",
                            "" + moreChildren.size());
                    delete(moreChildren.removeLast());
                }
            }
        }
    }

    private void snapshot(String name) throws IOException, InterruptedException {
        makeFile(name);
        create(name);
        execute("blockdev-add", description(name, ""));
        execute("blockdev-add", """
            {"driver": "qcow2", "node-name": "%s", "file": "%s", "backing": null}\
            """, name + "-image", name);
        execute("blockdev-snapshot", """
            {"node": "%s", "overlay": "%s"}\
            """, stack.getFirst(), name + "-image");
        stack.addFirst(name + "-image");
    }

    private void create(String name) throws BlockException {
        Graph graph = new Graph();
        Options options = JsonOptions.parse(description(name, ""));
        try (Opened opened = Registry.ofCore().open(graph, options, Inherited.NOTHING)) {
            Gate file = graph.connect(opened.root(), false);
            Qcow2Creator.create(file, null, CreateOptions.of(SIZE));
            graph.disconnect(file);
        }
    }

    private List<String> usedNodes() {
        List<String> used = new ArrayList<>(stack);
        used.addAll(moreChildren);
        used.add("disk");
        used.add("bottom");
        return used;
    }

    private void refuseToReopen(String name) {
        refuse("blockdev-reopen", options((name.equals("quorum") ? """
            {"driver": "quorum", "node-name": "%s", "vote-threshold": 1,
             "children": ["nowhere"]}\
            """ : """
                {"driver": "raw", "node-name": "%s", "file": "nowhere"}\
                """).formatted(name)));
    }

    private void refuseToDelete(String name) {
        refuse("blockdev-del", "{\"node-name\": \"%s\"}".formatted(name));
    }

    private void file(String name) throws IOException, InterruptedException {
        makeFile(name);
        execute("blockdev-add", description(name, ""));
    }

    private void makeFile(String name) throws IOException {
        try (RandomAccessFile file =
                new RandomAccessFile(directory.resolve(name).toFile(), "rw")) {
            file.setLength(SIZE);
        }
    }

    private String description(String name, String more) {
        return """
            {"driver": "file", "node-name": "%s", "filename": "%s"%s}\
            """.formatted(name, directory.resolve(name), more);
    }

    private static String top(String file, String discard) {
        return """
            {"driver": "raw", "node-name": "disk", "file": "%s", "discard": "%s"}\
            """.formatted(file, discard);
    }

    private static String options(String node) {
        return "{\"options\": [" + node + "]}";
    }

    private void reopen(String node) throws IOException, InterruptedException {
        execute("blockdev-reopen", options(node));
    }

    private void delete(String name) throws IOException, InterruptedException {
        execute("blockdev-del", "{\"node-name\": \"%s\"}", name);
    }

    private void execute(String command, String arguments, String... names) throws IOException, InterruptedException {
        String text = names.length == 0 ? arguments : arguments.formatted((Object[]) names);
        commands.add(command + " " + text.replace("\n", ""));
        daemon.execute(command, JsonOptions.parse(text));
    }

    private void refuse(String command, String arguments) {
        boolean done = false;
        try {
            execute(command, arguments);
            done = true;
        } catch (QmpException | BlockException _) {
            // This is the expected outcome.
        } catch (IOException | InterruptedException e) {
            throw new IllegalStateException(e);
        }
        if (done) {
            throw new IllegalStateException("this was to be refused: " + commands.getLast());
        }
    }

    @Override
    public void close() throws IOException {
        try (monitor) {
            daemon.close();
        }
    }
}
