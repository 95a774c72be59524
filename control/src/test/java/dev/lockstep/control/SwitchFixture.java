package dev.lockstep.control;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import dev.lockstep.block.open.Options;
import dev.lockstep.control.node.StartNodes;
import dev.lockstep.image.KeyValues;
import dev.lockstep.image.switches.DiskRecords;
import dev.lockstep.image.switches.ImagePlace;
import dev.lockstep.image.switches.SwitchStore;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardCopyOption;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.stream.Stream;
import org.junit.jupiter.api.BeforeEach;

/// Base of tests that restart a daemon with the same nodes after its disk has switched to another image.
abstract class SwitchFixture extends DaemonFixture {
    static final String RAW = "raw,node-name=disk,file.driver=file,file.filename=@vm/a";

    List<String> command = List.of();
    Set<String> exported = Set.of("disk");
    String server = "server";
    int value;

    @BeforeEach
    void createImage() throws IOException {
        Files.write(Files.createDirectory(file("vm")).resolve("a"), new byte[SIZE]);
    }

    void copyDirectory() throws IOException {
        Files.createDirectory(file("new"));
        try (Stream<Path> all = Files.list(file("vm"))) {
            for (Path each : all.toList()) {
                Files.copy(each, file("new").resolve(each.getFileName()), StandardCopyOption.COPY_ATTRIBUTES);
            }
        }
    }

    void move(String target, String format) throws Exception {
        assertEquals(
                "",
                runJob(
                        "drive-mirror",
                        "'device': 'e', 'sync': 'full', 'target': '@%s', 'format': '%s'".formatted(target, format),
                        true));
    }

    void snapshot(String overlay) throws Exception {
        run("blockdev-snapshot-sync", "{'device': 'e', 'snapshot-file': '@%s'}".formatted(overlay));
    }

    void assertSurvivesRestart() throws Exception {
        write("e", 0, ++value);
        restart();
        assertEquals(value, read("e", 0));
    }

    void start(String... nodes) throws Exception {
        command = List.of(nodes);
        restart();
    }

    void restart() throws Exception {
        stopDaemon();
        startDaemon();
        Map<String, Options> nodes = new LinkedHashMap<>();
        for (String text : command) {
            Options options = KeyValues.parse(text.replace("@", directory + "/"), "driver");
            nodes.put(ImagePlace.text(options, "node-name"), options);
        }
        StartNodes start = new StartNodes(store(), server, nodes, exported, _ -> false);
        for (Options node : nodes.values()) {
            daemon.addNode(start, node);
        }
        export("e", "disk");
        daemon.switches().started();
    }

    DiskRecords records() {
        return new DiskRecords(store());
    }

    boolean forget(String name) throws Exception {
        stopDaemon();
        startDaemon();
        return records().forget(ImagePlace.of(file(name).toString()));
    }

    String refusal() {
        return String.valueOf(assertThrows(IOException.class, this::restart).getMessage());
    }

    SwitchStore store() {
        return new SwitchStore(List.of(file("state")));
    }

    Path file(String name) {
        return directory.resolve(name);
    }
}
