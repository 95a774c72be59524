package dev.lockstep.cli;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.Slow;
import dev.lockstep.cli.common.OptionFile;
import dev.lockstep.cli.common.ServerConfig;
import java.io.IOException;
import java.nio.charset.Charset;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.attribute.PosixFilePermissions;
import java.util.List;
import java.util.Map;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;
import picocli.CommandLine.ParameterException;

class OptionFileTest {
    private static final String TEXT = """
        # Müller's disk

        name = vm1
        disk = vda=/srv/one disk.raw
        disk = vdb=/srv/two.raw   # the data
        --format raw
        Checkpoint_Every=30
        \tfence="ssh pdu 'off #3'"
        durable
        insecure = no
        ; buffers = elsewhere
        BUFFERS = 'ram'
        """;

    private static final List<String> OPTIONS = List.of(
            "--name=vm1",
            "--disk=vda=/srv/one disk.raw",
            "--disk=vdb=/srv/two.raw",
            "--format=raw",
            "--checkpoint-every=30",
            "--fence=ssh pdu 'off #3'",
            "--durable",
            "--buffers=ram");

    @TempDir
    Path directory;

    private List<String> read(byte[] content, String... more) throws IOException {
        Path file = Files.write(directory.resolve("vm1.pair"), content);
        List<String> line = List.of("colo", "node", "--config", file.toString());
        String[] whole = Stream.concat(line.stream(), List.of(more).stream()).toArray(String[]::new);
        List<String> read = List.of(OptionFile.insert(Main.commandLine(whole), whole));
        assertEquals(List.of("colo", "node"), read.subList(0, 2));
        return read.subList(2, read.size() - more.length - 2);
    }

    @Slow
    @ParameterizedTest
    @ValueSource(strings = {"UTF-8", "UTF-16", "UTF-16LE"})
    void a_file_reads_the_same_however_it_was_saved(String charset) throws IOException {
        Charset encoding = Charset.forName(charset);
        String mark = charset.equals("UTF-16") ? "" : "\ufeff";
        for (String end : List.of("\n", "\r\n", " \u00a0\n", "\r")) {
            assertEquals(OPTIONS, read((mark + TEXT.replace("\n", end)).getBytes(encoding)));
        }
    }

    @Test
    void a_line_can_turn_off_a_flag_that_is_on_by_default() throws IOException {
        List<String> options = read("durable = no".getBytes(StandardCharsets.UTF_8));
        String[] line = {"colo", "node", options.getFirst(), "--help"};
        assertEquals(
                false,
                Main.commandLine(line).parseArgs(line).subcommand().subcommand().matchedOptionValue("--durable", true));
    }

    @Test
    void the_command_line_counts_more() throws IOException {
        byte[] text = TEXT.getBytes(StandardCharsets.UTF_8);
        assertEquals(
                List.of("--name=vm1", "--checkpoint-every=30", "--durable", "--buffers=ram"),
                read(text, "--disk=other.raw", "-f", "qcow2", "--fence", "true"));
    }

    @ParameterizedTest
    @CsvSource(
            delimiter = '|',
            quoteCharacter = '^',
            value = {
                "chekpoint-every = 30 | unknown option '--chekpoint-every', did you mean '--checkpoint-every'?",
                "[vm1] | '[vm1]' is not an option; write for example name = vm1",
                "fence : false | 'fence : false' is not an option; write for example name = vm1",
                "durable = perhaps | --durable must be yes or no, not 'perhaps'",
                "fence = | --fence has no value",
                "name = vm2 | --name has a different value in line 1; remove one of the two",
                "config = other | a configuration file cannot include another one",
                "buffers = ~bob/b | cannot expand ~bob; write the full path"
            })
    void what_is_wrong_is_named_with_its_line(String line, String sentence) {
        byte[] text = ("name = vm1\n\n" + line).getBytes(StandardCharsets.UTF_8);
        var refusal = assertThrows(ParameterException.class, () -> read(text));
        assertEquals(directory.resolve("vm1.pair") + ", line 3: " + sentence, refusal.getMessage());
    }

    @Test
    void another_encoding_is_named_as_the_cause() {
        byte[] text = "name = Müller".getBytes(StandardCharsets.ISO_8859_1);
        var refusal = assertThrows(ParameterException.class, () -> read(text));
        assertTrue(refusal.toString().endsWith("line 1: the line is not valid UTF-8 text; save the file as UTF-8"));
    }

    @ParameterizedTest
    @ValueSource(strings = {"UTF-8", "UTF-16"})
    void a_replacement_keeps_other_lines_the_permissions_and_a_link(String charset) throws IOException {
        Path file = Files.writeString(
                directory.resolve("real"),
                "\ufeff# listen = Müller\r\n--LISTEN = 'a:1'\r\n\r\nold_one 1\r\npool = \"/a b\" # SSD",
                Charset.forName(charset));
        Files.setPosixFilePermissions(file, PosixFilePermissions.fromString("rw-r-----"));
        OptionFile.replace(
                Files.createSymbolicLink(directory.resolve("link"), file),
                Map.of("--listen", List.of("[::1]:2"), "--old-one", List.of(), "--new", List.of(1, 2)));
        assertEquals(
                "# listen = Müller\nlisten = [::1]:2\n\npool = \"/a b\" # SSD\nnew = 1\nnew = 2\n",
                Files.readString(file));
        assertEquals("/a b", ServerConfig.read(file).get("--pool"));
        assertEquals("rw-r-----", PosixFilePermissions.toString(Files.getPosixFilePermissions(file)));
    }
}
