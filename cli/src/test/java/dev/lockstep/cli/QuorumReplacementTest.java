package dev.lockstep.cli;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.block.Slow;
import dev.lockstep.block.quorum.state.HostStates;
import dev.lockstep.control.Daemon;
import dev.lockstep.image.JsonOptions;
import dev.lockstep.image.KeyValues;
import dev.lockstep.image.QuorumTree;
import dev.lockstep.nbd.Address;
import dev.lockstep.qmp.QmpServer;
import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.InstantSource;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.api.parallel.Isolated;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;

/// The format, the options and the size of the child that `lockstep quorum replace` adds.
@Slow
@Isolated("replaces the standard streams")
class QuorumReplacementTest {
    private static final String SECRET = " --object secret,id=key,data=password ";
    private static final String MONITOR = " --monitor unix:@qmp ";
    private static final String WRITE = "io" + SECRET + "-c write\t-P\t65\t0\t1M ";
    private static final String READ = "io" + SECRET + "-r -c read\t-P\t65\t0\t1M ";
    private static final int SIZE = 1 << 20;

    @TempDir
    private Path directory;

    private final QmpServer monitor = new QmpServer(new QmpServer.Version(0, 0, 0), InstantSource.system());
    private Daemon daemon;
    private CommandRunner commands;

    @BeforeEach
    void startDaemon() throws IOException {
        commands = new CommandRunner(directory);
        daemon = new Daemon(monitor);
        Address _ = monitor.listen(new Address.Unix(directory.resolve("qmp")));
    }

    @AfterEach
    void stopDaemon() throws IOException {
        try (monitor) {
            daemon.close();
        }
    }

    private String run(String command) {
        return commands.expect(0, "", command);
    }

    private void execute(String command, String arguments) throws Exception {
        daemon.execute(command, KeyValues.parse(commands.expand(arguments)));
    }

    /// @param child dotted options that end where the file name belongs
    private static String image(String child, String file) {
        return "json:" + JsonOptions.text(KeyValues.parse(child + "@" + file)).replace(" ", "");
    }

    private static String quorum(String child, String... files) {
        return Stream.of(files)
                .map(file -> image(child, file).substring("json:".length()))
                .collect(Collectors.joining(
                        ",", "json:{\"driver\":\"quorum\",\"vote-threshold\":2,\"children\":[", "]}"));
    }

    private void fillThreeCopies(String child) throws IOException {
        for (String copy : List.of("b", "c")) {
            Files.copy(directory.resolve("a"), directory.resolve(copy));
        }
        run(WRITE + quorum(child, "a", "b", "c"));
    }

    private void assertHasData(String child, String file) throws IOException {
        run(READ + "--image-opts " + child + "@" + file);
        String stored = Files.readString(directory.resolve(file), StandardCharsets.ISO_8859_1);
        assertEquals(!child.contains("secret"), stored.contains("A".repeat(512)));
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void new_luks_images_with_different_keys_are_blank(boolean oneHasData) throws IOException {
        String child = "driver=luks,key-secret=key,file.filename=";
        String all = quorum(child, "a", "b", "c");
        for (String file : List.of("a", "b", "c")) {
            run("img create" + SECRET + "-f luks -o key-secret=key,iter-time=10 @%s 1M".formatted(file));
        }

        run(WRITE + (oneHasData ? image(child, "c") : all));
        run("quorum verify --repair" + SECRET + all);

        assertHasData(child, "a");
    }

    private List<String> layout(String file) {
        return run("img info @" + file)
                .lines()
                .filter(it ->
                        it.matches(" *(file format|cluster_size|compat|compression|lazy|refcount|extended|cipher).*"))
                .toList();
    }

    @ParameterizedTest
    @CsvSource(delimiter = '|', textBlock = """
            luks      | key-secret=key,iter-time=10,cipher-alg=aes-128                          | key-secret=key,
            qcow2     | cluster_size=32k,extended_l2=on,compression_type=zstd,lazy_refcounts=on | ''
            qcow2     | compat=0.10                                                             | ''
            qed       | cluster_size=8k                                                         | ''
            vpc       | force_size=on                                                           | ''
            vdi       | size=1M                                                                 | ''
            vhdx      | size=1M                                                                 | ''
            vmdk      | size=1M                                                                 | ''
            qcow      | size=1M                                                                 | ''
            parallels | size=1M                                                                 | ''
            """)
    void a_new_child_has_the_format_of_the_old_one(String format, String settings, String options) throws IOException {
        run("img create" + SECRET
                + "-f %s -o %s @a%s".formatted(format, settings, settings.equals("size=1M") ? "" : " 1M"));
        String child = "driver=%s,%sfile.filename=".formatted(format, options);
        fillThreeCopies(child);
        List<String> layout = layout("a");
        String replace = "quorum replace" + SECRET + quorum(child, "a", "b", "c");

        Files.delete(directory.resolve("b"));
        run(replace + " @b @b");
        // An outdated child would be filled without --force.
        run("quorum verify --repair" + SECRET + quorum(child, "a", "b", "c"));
        commands.expect(1, "--force", replace + " @a @a");
        run(replace + " @a @a --force");
        run(replace + " @c @d");

        for (String file : List.of("a", "b", "d")) {
            assertHasData(child, file);
            assertEquals(layout, layout(file));
        }
        run("quorum verify" + SECRET + quorum(child, "a", "b", "d"));
        commands.expect(0, "@d", "quorum verify" + SECRET + quorum(child, "a", "b", "c"));
    }

    @ParameterizedTest
    @ValueSource(strings = {"raw", "qcow2"})
    void the_last_working_child_is_not_replaced_in_place(String format) throws IOException {
        run("img create -f %s @a 1M".formatted(format));
        String child = "driver=%s,file.filename=".formatted(format);
        fillThreeCopies(child);
        Files.delete(directory.resolve("a"));
        Files.delete(directory.resolve("c"));
        String rest = quorum(child, "a", "b", "c").replace("threshold\":2", "threshold\":1");

        commands.expect(1, "only good copy", "quorum replace --force " + rest + " @b @b");

        run(READ + rest);
        run("quorum replace " + rest + " @a @a");
        assertHasData(child, "a");
    }

    @Test
    void an_encrypted_qcow2_child_is_not_replaced_by_a_plain_one() throws IOException {
        run(
                "img create" + SECRET
                        + "-f qcow2 -o encrypt.format=luks,encrypt.key-secret=key,encrypt.iter-time=10,encrypt.cipher-alg=aes-128 @a 1M");
        run("img create -f qcow2 @d 1M");
        run("io -c write\t0\t512 @d");
        String child = "driver=qcow2,encrypt.key-secret=key,file.filename=";
        fillThreeCopies(child);
        String replace = "quorum replace" + SECRET
                + quorum(child, "a", "b", "c").replace("]}", "],\"io-timeout\":300}") + " @c @d";

        commands.expect(1, "--force", replace);
        run(replace + " --force");

        assertHasData(child, "d");
        assertEquals(layout("a"), layout("d"));
    }

    @Test
    void a_missing_operand_is_named() throws IOException {
        commands.expect(1, "name the child to remove and the new one", "quorum replace data");
    }

    @Test
    void qcow2_inside_luks_keeps_both_layers() throws IOException {
        run("img create -f qcow2 @inner 1M");
        run("img convert" + SECRET + "-f raw -O luks -o key-secret=key,iter-time=10 @inner @a");
        String child = "driver=qcow2,file.driver=luks,file.key-secret=key,file.file.filename=";
        fillThreeCopies(child);

        run("quorum replace" + SECRET + quorum(child, "a", "b", "c")
                + " @c json:{\"driver\":\"file\",\"filename\":\"@d\"}");

        assertHasData(child, "d");
    }

    @Test
    void the_operator_can_supply_the_image_or_choose_another_format() throws IOException {
        run("img create -f qcow2 @a 1M");
        run("img create -f qcow2 -o data_file=@data @d 2M");
        String child = "driver=qcow2,file.filename=";
        fillThreeCopies(child);

        run("quorum replace " + quorum(child, "a", "b", "c") + " @c @d");
        run("quorum replace " + quorum(child, "a", "b", "d") + " @b " + image("driver=raw,file.filename=", "e"));

        assertHasData("driver=file,filename=", "data");
        assertHasData("driver=file,filename=", "e");
    }

    @Test
    void a_child_in_a_part_of_a_file_leaves_the_rest_unchanged() throws IOException {
        byte[] framed = new byte[3 * SIZE];
        framed[0] = 1;
        framed[2 * SIZE] = 2;
        Files.write(directory.resolve("a"), framed);
        Files.write(directory.resolve("d"), framed);
        String child = "driver=raw,offset=1048576,size=1048576,file.filename=";
        fillThreeCopies(child);

        run("quorum replace " + quorum(child, "a", "b", "c") + " @c @d");
        run("quorum replace " + quorum(child, "a", "b", "d") + " @b @e");

        Arrays.fill(framed, SIZE, 2 * SIZE, (byte) 'A');
        assertArrayEquals(framed, Files.readAllBytes(directory.resolve("d")));
        assertHasData(child, "e");
    }

    @Test
    void a_child_that_is_a_named_node_passes_on_its_filters_and_options() throws Exception {
        run("img create -f qcow2 @a 1M");
        fillThreeCopies("driver=qcow2,file.filename=");
        for (String name : List.of("a", "b", "c")) {
            execute("blockdev-add", "driver=file,node-name=file-#,filename=@#,locking=off".replace("#", name));
            execute(
                    "blockdev-add",
                    "driver=copy-on-read,node-name=#,file.driver=qcow2,file.l2-cache-size=2097152,file.file=file-#"
                            .replace("#", name));
        }
        execute("blockdev-add", "driver=quorum,node-name=q,vote-threshold=2,children.0=a,children.1=b,children.2=c");

        run("quorum replace" + MONITOR + "@c @d");

        for (String option : List.of("copy-on-read", "l2-cache-size", "locking")) {
            commands.expect(0, option, "quorum status --json" + MONITOR.stripTrailing());
        }
        execute("blockdev-del", "node-name=q");
        assertHasData("driver=qcow2,file.filename=", "d");
    }

    @ParameterizedTest
    @ValueSource(strings = {"", ",state=off"})
    void a_larger_export_replaces_a_child_and_a_smaller_one_does_not(String state) throws Exception {
        String name = "quorum:2/3" + state + ":@a:@b:";
        run("img create -f raw " + name + "@c 1M");
        run(WRITE + "-f raw " + name + "@c");
        export("512k", "3M");
        String large = "nbd+unix:///n3M?socket=@nbd";

        commands.expect(1, "Resize it", "quorum replace " + name + "@c @c nbd+unix:///n512k?socket=@nbd");
        run("quorum replace " + name + "@c @c " + large);

        run(READ + "-f raw " + large);
        restore(filesWhileServed(name + large, "a.quorum", "b.quorum"));
        run("quorum verify --repair " + name + large);
        assertEquals(SIZE, Files.size(directory.resolve("a")));
        run("img resize -f raw " + name + large + " 2M");
        run("quorum verify " + name + large);
        assertEquals(2 * SIZE, Files.size(directory.resolve("a")));
    }

    @Test
    void the_server_records_the_size_if_no_child_does() throws Exception {
        // An export of memory has no state file.
        daemon.serve(KeyValues.parse(commands.expand("addr.type=unix,addr.path=@nbd")));
        for (String name : List.of("x", "y")) {
            execute("blockdev-add", "driver=memory,node-name=#,size=3145728".replace("#", name));
            execute("block-export-add", "type=nbd,id=#,node-name=#,writable=on".replace("#", name));
        }
        String x = "nbd+unix:///x?socket=@nbd";
        String y = "nbd+unix:///y?socket=@nbd";
        run("img create -f raw quorum:2/3:@a:@b:@c 1M");
        run(WRITE + "-f raw quorum:2/3:@a:@b:@c");

        run("quorum replace quorum:2/3:@a:@b:@c @b " + x);
        run("quorum replace quorum:2/3:@a:@b:@c @c " + y);
        Files.delete(directory.resolve("a"));
        Files.delete(directory.resolve("a.quorum"));

        commands.expect(0, "(1048576 bytes)", "img info -f raw quorum:2/3:@a:" + x + ":" + y);
    }

    @Test
    void a_quorum_without_a_state_must_be_started_with_the_new_child() {
        String name = "quorum:1/2,state=off:@a:@b";
        run("img create -f raw " + name + " 1M");

        commands.expect(0, "name @d in its start command", "quorum replace " + name + " @b @d");
    }

    private void export(String... sizes) throws Exception {
        daemon.serve(KeyValues.parse(commands.expand("addr.type=unix,addr.path=@nbd")));
        for (String size : sizes) {
            run("img create -f raw @%s %s".formatted(size, size));
            execute("blockdev-add", "driver=file,node-name=n#,filename=@#".replace("#", size));
            execute("block-export-add", "type=nbd,id=e#,node-name=n#,writable=on".replace("#", size));
        }
    }

    @Test
    void a_child_is_replaced_below_qcow2_after_a_power_cut_has_undone_growth() throws Exception {
        String name = "quorum:2/3,repair:@a:@b:";
        run("img create -f qcow2 " + name + "@c 64M");
        run(WRITE + "-f qcow2 " + name + "@c");
        Map<Path, byte[]> flushed = filesWhileServed(name + "@c", "a", "b");
        run("img resize -f raw " + name + "@c +8M");
        restore(filesWhileServed(name + "@c", "a.quorum", "b.quorum"));
        restore(flushed);
        Files.delete(directory.resolve("c"));
        Files.delete(directory.resolve("c.quorum"));

        run("io -f qcow2 -c write\t-P\t7\t9M\t1M " + name + "@c");
        run("quorum replace " + name + "@c @c @d");

        run(READ + "-c read\t-P\t7\t9M\t1M -f qcow2 @d");
        run("img check -f qcow2 " + name + "@d");
    }

    /// Returns the contents that a crash of the server would leave in those of some files that exist. State files
    /// include the server's own.
    private Map<Path, byte[]> filesWhileServed(String quorum, String... names) throws Exception {
        daemon.execute("blockdev-add", QuorumTree.child(commands.expand(quorum)).with("node-name", "q"));
        Map<Path, byte[]> contents = new HashMap<>();
        for (Path file :
                Stream.of(names).map(directory::resolve).filter(Files::exists).toList()) {
            contents.put(file, Files.readAllBytes(file));
        }
        if (names[0].endsWith(".quorum")) {
            for (Path file : HostStates.usual().find(List.of(commands.expand("@a")))) {
                contents.put(file, Files.readAllBytes(file));
            }
        }
        execute("blockdev-del", "node-name=q");
        return contents;
    }

    private static void restore(Map<Path, byte[]> contents) throws IOException {
        for (var file : contents.entrySet()) {
            Files.write(file.getKey(), file.getValue());
        }
    }
}
