package dev.lockstep.it.image;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.Seeds;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Peer;
import dev.lockstep.it.Tool;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Random;
import java.util.stream.Stream;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.ObjectMapper;

/// Combines each way to name an image with each way to give its format, and compares the commands with QEMU's.
@NeedsPeers
class ImageNamesIT {
    private static final int PART = 64 << 10;
    private static final ObjectMapper JSON = new ObjectMapper();
    private static final String RAW_FILE = "'file':{'driver':'file','filename':'disk'}";
    private static final String QCOW2_FILE = "'file':{'driver':'file','filename':'image'}";
    private static final String WINDOW = "'offset':65536,'size':65536,";

    /// `disk` is raw and `image` is qcow2. `nested` is a qcow2 image whose content is another one.
    private static final List<String> NAMES = Stream.of(
                    "disk",
                    "file:image",
                    "blkdebug::disk",
                    "json:{" + WINDOW + RAW_FILE + "}",
                    "json:{'driver':'raw'," + RAW_FILE + "}",
                    "json:{'driver':'raw'," + WINDOW + RAW_FILE + "}",
                    "json:{'driver':'raw','offset':'65536','file.filename':'disk'}",
                    "json:{'driver':'raw','file':{'driver':'raw'," + WINDOW + RAW_FILE + "}}",
                    "json:{'driver':'raw'," + WINDOW + "'file':{'driver':'qcow2'," + QCOW2_FILE + "}}",
                    "json:{'driver':'raw','unknown':1," + RAW_FILE + "}",
                    "json:{'driver':'file','filename':'disk'}",
                    "json:{'driver':'raw'," + QCOW2_FILE + "}",
                    "json:{'driver':'qcow2'," + QCOW2_FILE + "}",
                    "json:{'driver':'qcow2','lazy-refcounts':false," + QCOW2_FILE + "}",
                    "json:{'driver':'qcow2','file':{'driver':'qcow2','file':{'driver':'file','filename':'nested'}}}")
            .map(name -> name.replace('\'', '"'))
            .toList();

    @TempDir
    Path directory;

    private final List<byte[]> originals = new ArrayList<>();
    private final List<String> files = List.of("disk", "image", "nested");

    @BeforeEach
    void createImages() throws IOException {
        byte[] data = new byte[4 * PART];
        new Random(Seeds.get()).nextBytes(data);
        Files.write(directory.resolve("disk"), data);
        qemu("img convert -f raw -O qcow2 -o cluster_size=4k disk image").expectSuccess();
        qemu("img convert -f raw -O qcow2 -o cluster_size=4k image nested").expectSuccess();
        for (String file : files) {
            originals.add(Files.readAllBytes(directory.resolve(file)));
        }
    }

    /// `-f FORMAT` is left out for the format `probe`. The outcome is the exit status, the reported size, and the
    /// content of all files.
    @ParameterizedTest
    @CsvSource({
        "img info --output=json -f FORMAT NAME, probe raw qcow2 file",
        "img convert -O raw -f FORMAT NAME out, probe raw qcow2",
        "io -f FORMAT -c write~-q~-P~7~4k~4k NAME, probe raw qcow2",
        "img convert -n -f raw -O FORMAT small NAME, raw qcow2",
        "img measure --output=json -O raw -f FORMAT NAME, raw",
        "img dd -f FORMAT if=NAME of=out, raw",
        "img compare -s -f raw -F FORMAT disk NAME, raw"
    })
    void a_command_uses_the_same_bytes_as_qemu(String command, String formats) throws IOException {
        Files.write(directory.resolve("small"), Arrays.copyOfRange(originals.getFirst(), 3 * PART, 3 * PART + 4096));
        List<String> differences = new ArrayList<>();
        for (String name : NAMES) {
            for (String format : formats.split(" ", -1)) {
                String line = (format.equals("probe") ? command.replace(" -f FORMAT", "") : command)
                        .replace("FORMAT", format)
                        .replace("NAME", name);
                Peer.Result theirs = qemu(line);
                String expected = outcome(theirs);
                Peer.Result ours = Tool.runIn(directory, words(line.replace("convert -n", "convert --force -n")));
                if (!expected.equals(outcome(ours))) {
                    differences.add("%s\n  QEMU: %s %s\n  ours: %s %s"
                            .formatted(
                                    line,
                                    theirs.exit(),
                                    theirs.errors().strip(),
                                    ours.exit(),
                                    ours.errors().strip()));
                }
            }
        }
        assertEquals(List.of(), differences);
    }

    @Test
    void a_recorded_backing_format_applies_as_in_qemu() throws IOException {
        List<String> differences = new ArrayList<>();
        for (String name : NAMES) {
            for (String format : List.of("raw", "qcow2")) {
                qemu("img create -q -f qcow2 -u -F %s -b %s top 256k".formatted(format, name))
                        .expectSuccess();
                Peer.Result theirs = qemu("img convert -O raw top out");
                String expected = outcome(theirs);
                // Where the name is a protocol node, QEMU rejects a format, which Lockstep ignores.
                if (!expected.equals(
                                outcome(Tool.runIn(directory, words("img convert --allow-path any -O raw top out"))))
                        && !name.startsWith("json:{\"driver\":\"file\"")) {
                    differences.add("%s as %s: %s".formatted(name, format, theirs.errors()));
                }
            }
        }
        assertEquals(List.of(), differences);
    }

    @ParameterizedTest
    @ValueSource(strings = {"img create -f raw NAME 4k", "img convert -O raw image NAME", "img dd if=image of=NAME"})
    void an_image_is_not_created_in_a_part_of_a_file(String command) throws IOException {
        Peer.Result result = Tool.runIn(directory, words(command.replace("NAME", window())));
        assertEquals(1, result.exit(), result::toString);
        assertTrue(result.errors().contains("would replace the whole file"), result::toString);
        assertArrayEquals(originals.getFirst(), Files.readAllBytes(directory.resolve("disk")));
    }

    @ParameterizedTest
    @ValueSource(
            strings = {
                "nbd -t -f raw -k DIR/sock NAME",
                "agent --name vm --hub unix:DIR/hub --state DIR/state --export unix:DIR/sock --disk V:raw=NAME",
                "colo secondary --name vm -f raw --disk NAME --state DIR/state --mode colo --buffers ram"
                        + " --listen unix:DIR/link --export unix:DIR/sock --monitor unix:DIR/monitor"
            })
    void a_server_exports_only_the_window(String command) throws IOException {
        String line = command.replace("NAME", window()).replace("DIR", directory.toString());
        try (Lockstep server = Lockstep.start(words(line))) {
            assertEquals(
                    3 * PART,
                    Integer.parseInt(
                            Peer.run("nbdinfo", "--size", server.uri()).output().strip()));
        }
    }

    private String window() {
        return ("json:{'driver':'raw','offset':65536,'file.filename':'" + directory + "/disk'}").replace('\'', '"');
    }

    /// Summarizes a command's effects, and restores the files.
    private String outcome(Peer.Result result) throws IOException {
        StringBuilder outcome = new StringBuilder("failed: " + (result.exit() != 0));
        if (result.output().startsWith("{")) {
            JsonNode report = JSON.readTree(result.output());
            outcome.append(" ").append(report.path("virtual-size")).append(report.path("fully-allocated"));
        }
        for (String file : files) {
            outcome.append(" ").append(Arrays.hashCode(Files.readAllBytes(directory.resolve(file))));
            Files.write(directory.resolve(file), originals.get(files.indexOf(file)));
        }
        Path out = directory.resolve("out");
        if (Files.exists(out) && result.exit() == 0) {
            outcome.append(" ").append(Arrays.hashCode(Files.readAllBytes(out)));
        }
        Files.deleteIfExists(out);
        return outcome.toString();
    }

    private Peer.Result qemu(String line) {
        return Peer.run(new ProcessBuilder(words("qemu-" + line)).directory(directory.toFile()), Lockstep.RUN_LIMIT);
    }

    /// Splits at spaces. `~` stands for a space within a word.
    private static String[] words(String line) {
        return Stream.of(line.split(" ")).map(word -> word.replace('~', ' ')).toArray(String[]::new);
    }
}
