package dev.lockstep.cli;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.Slow;
import dev.lockstep.block.graph.Access;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.open.Options;
import dev.lockstep.control.Daemon;
import dev.lockstep.image.KeyValues;
import dev.lockstep.nbd.Address;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpServer;
import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.attribute.PosixFilePermissions;
import java.time.InstantSource;
import java.util.Arrays;
import java.util.List;
import java.util.Objects;
import java.util.Set;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.function.Executable;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.api.parallel.Isolated;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;
import tools.jackson.databind.JsonNode;

/// `lockstep disk` on a daemon in this JVM.
@Slow
@Isolated("replaces the standard streams")
class DiskCommandsTest {
    private static final String SECRET = " --object secret,id=key,data=password ";
    private static final String GUEST = "nbd+unix:///a?socket=@nbd";
    private static final String FAR = "nbd+unix:///far?socket=@far.sock";

    @TempDir
    private Path directory;

    private final QmpServer monitor = new QmpServer(new QmpServer.Version(0, 0, 0), InstantSource.system());
    private Daemon daemon;
    private CommandRunner commands;
    private int writes;

    @BeforeEach
    void startDaemon() throws Exception {
        commands = new CommandRunner(directory);
        daemon = new Daemon(monitor);
        Address _ = monitor.listen(new Address.Unix(directory.resolve("qmp")));
        daemon.serve(options("addr.type=unix,addr.path=@nbd"));
        execute("object-add", "qom-type=secret,id=key,data=password");
    }

    @AfterEach
    void stopDaemon() throws IOException {
        try (monitor) {
            daemon.close();
        }
    }

    private Options options(String text) {
        return KeyValues.parse(commands.expand(text));
    }

    private void execute(String command, String arguments) throws Exception {
        daemon.execute(command, options(arguments));
    }

    private String run(String command) {
        return commands.expect(0, "", command);
    }

    private String disk(int status, String fragment, String command) {
        return commands.expect(status, fragment, "disk " + command + " --monitor unix:@qmp");
    }

    private void serve(String node) throws Exception {
        execute("blockdev-add", "node-name=a," + node);
        execute("block-export-add", "type=nbd,id=guest,node-name=a,writable=on");
        write();
    }

    private void serveNew(String format) throws Exception {
        run("img create -f %s @a 16M".formatted(format));
        serve("driver=%s,file.filename=@a".formatted(format));
    }

    private void write() {
        run("io -f raw -c write\t-P\t%d\t%dM\t1M %s".formatted(65 + writes, writes++, GUEST));
    }

    private void assertData(String image) {
        for (int at = 0; at < writes; at++) {
            run("io -r -U -c read\t-P\t%d\t%dM\t1M %s".formatted(65 + at, at, image));
        }
        run("io -r -U -c read\t-P\t0\t15M\t1M " + image);
    }

    /// Runs a command, repeats it, and checks the disk.
    private String succeed(String command) {
        String output = disk(0, "guest: 16 MiB", command);
        disk(0, "", command);
        write();
        // A snapshot's base lacks that write.
        disk(command.startsWith("snapshot") ? 1 : 0, "", command);
        assertData(GUEST);
        return output;
    }

    private void startSlowMove(String target) throws Exception {
        startSlow("move,image=" + target);
    }

    private void startSlow(String operation) throws Exception {
        execute("disk-start", "disk=guest,speed=1,type=" + operation);
        await().until(() -> monitor.execute("query-jobs", Json.object())
                        .at("/0/current-progress")
                        .asLong()
                > 0);
    }

    private void cancel() throws Exception {
        execute("disk-cancel", "disk=guest");
        await().untilAsserted(() -> disk(0, "was cancelled", "status"));
    }

    private Set<String> files() throws IOException {
        try (Stream<Path> all = Files.list(directory)) {
            return all.map(it -> it.getFileName().toString()).collect(Collectors.toSet());
        }
    }

    @ParameterizedTest
    @CsvSource({
        "raw,b,raw",
        "qcow2,b,qcow2",
        "raw,b.qcow2,qcow2",
        "qcow2,b.raw,raw",
        "qed,b.vmdk,vmdk",
        "vdi,b.vhdx,vhdx"
    })
    void a_move_keeps_data_and_holes_and_can_return(String from, String target, String to) throws Exception {
        serveNew(from);
        succeed("move @" + target);
        assertData("-f %s @%s".formatted(to, target));
        assertTrue(Json.parse(run("img info -U --output=json @" + target))
                        .path("actual-size")
                        .asLong()
                < 14 << 20);
        assertFalse(files().toString().contains("partial"));
        disk(1, "contains data", "move @a");
        succeed("move --force @a");
        assertData("-f %s @a".formatted(to));
    }

    @Test
    void nothing_that_is_served_or_exists_is_overwritten() throws Exception {
        serveNew("raw");
        Files.writeString(directory.resolve("other"), "data");
        Files.createSymbolicLink(directory.resolve("link"), directory.resolve("a"));
        disk(1, "pass --force", "snapshot @other");
        disk(1, "is using", "snapshot @a");
        disk(1, "contains data", "move @other");
        disk(1, "cannot create", "move @missing/b");
        for (String prefix : List.of("", "quorum:1/1:", "blkdebug::", "blkverify:@other:")) {
            disk(1, "export of this server", "move --force -O qcow2 " + prefix + GUEST);
        }
        for (String command : List.of(
                "drive-mirror sync=full target=",
                "drive-backup sync=full target=",
                "blockdev-snapshot-sync snapshot-file=")) {
            commands.expect(
                    1,
                    "export of this server",
                    "ctl --monitor unix:@qmp " + command + GUEST + " device=guest format=qcow2");
        }
        run("img create -f qcow2 @top 1M");
        succeed("snapshot @top");
        disk(1, "is using", "move --force @link");
        assertEquals("data", Files.readString(directory.resolve("other")));
        assertData("@top");
    }

    @Test
    void a_cancelled_move_leaves_nothing_and_a_running_one_is_joined() throws Exception {
        serveNew("qcow2");
        write();
        Set<String> files = files();
        List<?> nodes = daemon.graph().nodes();
        startSlowMove("@b");
        assertFalse(files().contains("b"));
        disk(0, "mirror running", "status");
        disk(1, "busy with another move", "move @c");
        commands.expect(1, "is busy", "ctl --monitor unix:@qmp blockdev-snapshot-internal-sync device=a name=s");
        cancel();
        assertEquals(files, files());
        assertEquals(nodes, daemon.graph().nodes());
        assertEquals(0, monitor.execute("query-jobs", Json.object()).size());
        startSlowMove("@b");
        succeed("move @b");
    }

    @ParameterizedTest
    @ValueSource(strings = {"raw", "qcow2"})
    void an_interrupted_copy_on_a_larger_export_is_overwritten(String format) throws Throwable {
        serveNew("qcow2");
        write();
        run("img create -f raw @far 32M");
        withExport("", () -> {
            startSlowMove(FAR + ",format=" + format);
            cancel();
            run("io -f %s -c write\t-P\t1\t15M\t4k %s".formatted(format, FAR));
            write();
            succeed("move -O %s %s".formatted(format, FAR));
            assertData("-f %s @far".formatted(format));
            succeed("snapshot @top");
            succeed("merge --base " + FAR);
            succeed("snapshot @next");
            succeed("pull");
        });
        assertData("@next");
    }

    @Test
    void a_cancelled_move_keeps_no_claim_on_a_file() throws Exception {
        serveNew("raw");
        write();
        run("img create -f raw @b 16M");
        startSlowMove("@b");
        cancel();
        run("img create -f raw @b 16M");
        run("io -f raw -c write\t9M\t512 @b");
        disk(1, "contains data", "move @b");
    }

    @Test
    void an_interrupted_copy_that_has_been_put_to_another_use_is_kept() throws Throwable {
        serveNew("raw");
        write();
        run("img create -f raw @far 16M");
        withExport("", () -> {
            startSlowMove(FAR);
            cancel();
            Files.writeString(directory.resolve("other"), "precious");
            run("copy --force @other " + FAR);
            disk(1, "contains data", "move " + FAR);
            disk(1, "contains data", "snapshot " + FAR);
            succeed("snapshot --force " + FAR);
            succeed("move @b");
        });
    }

    /// Serves the file `far` as the export [#FAR].
    private void withExport(String options, Executable test) throws Throwable {
        try (QmpServer other = new QmpServer(new QmpServer.Version(0, 0, 0), InstantSource.system());
                Daemon far = new Daemon(other)) {
            far.serve(options("addr.type=unix,addr.path=@far.sock"));
            far.execute("blockdev-add", options("driver=file,node-name=far,filename=@far" + options));
            far.execute("block-export-add", options("type=nbd,id=far,node-name=far,writable=on"));
            test.execute();
        }
    }

    private long allocatedBytes(String file) throws IOException {
        return Json.parse(run("img info -U -f raw --output=json " + file))
                .path("actual-size")
                .asLong();
    }

    @Test
    void an_export_with_data_is_overwritten_only_by_force() throws Throwable {
        serveNew("raw");
        byte[] used = new byte[16 << 20];
        Arrays.fill(used, 2 << 20, used.length - (1 << 20) + 4096, (byte) 1);
        Files.write(directory.resolve("far"), used);
        withExport(",discard=unmap", () -> {
            disk(1, "contains data", "move " + FAR);
            succeed("move --force " + FAR);
            assertTrue(allocatedBytes("@far") < 4 << 20);
            // The disk's own discard option applies again.
            run("io -f raw -c write\t-z\t-u\t0\t2M " + GUEST);
            assertTrue(allocatedBytes("@far") >= 2 << 20);
            writes = 0;
            succeed("move @b");
        });
    }

    @Test
    void a_move_allocates_no_zeroes_of_a_disk_without_holes() throws Exception {
        Files.write(directory.resolve("a"), new byte[16 << 20]);
        serve("driver=raw,file.filename=@a");
        succeed("move @b");
        assertTrue(allocatedBytes("@b") < 4 << 20);
    }

    @ParameterizedTest
    @CsvSource({"16M,qcow2,true", "17M,qcow2,false", "16M,raw,false"})
    void a_move_reports_storage_that_cannot_hold_the_whole_disk(String size, String format, boolean isShort)
            throws Throwable {
        serveNew("raw");
        run("img create -f raw @far " + size);
        withExport("", () -> {
            String output = succeed("move -O %s %s".formatted(format, FAR));
            assertEquals(isShort, output.contains("cannot hold the whole disk"), output);
            succeed("move @b.raw");
        });
    }

    @ParameterizedTest
    @CsvSource({"qcow2,b", "qcow2,other/b.qed", "qed,b", "overlay,b"})
    void a_shallow_move_keeps_the_backing_image(String format, String target) throws Exception {
        Files.createDirectory(directory.resolve("other"));
        run("img create -f raw @template 16M");
        run("io -f raw -c write\t-P\t65\t0\t1M -c write\t-P\t1\t8M\t8M @template");
        writes = 1;
        run("img create -f %s -b template -F raw @a".formatted(format));
        serve("driver=%s,file.filename=@a".formatted(format));
        run("io -f raw -c write\t-z\t15M\t512k -c write\t-P\t0\t15872k\t512k " + GUEST);
        disk(1, "needs a backing image", "move --shallow @b.raw");
        assertTrue(succeed("move --shallow @" + target).contains("template (raw)"));
        Files.delete(directory.resolve("a"));
        assertData("@" + target);
        run("io -r -U -c read\t-P\t1\t8M\t7M @" + target);
        assertTrue(allocatedBytes("@" + target) < 6 << 20);
        succeed("pull");
        succeed("move --shallow @c.raw");
    }

    @ParameterizedTest
    @ValueSource(strings = {"move", "snapshot"})
    void a_new_image_has_the_owner_and_mode_of_the_old_one(String command) throws Exception {
        serveNew("raw");
        Path old = Files.setPosixFilePermissions(directory.resolve("a"), PosixFilePermissions.fromString("rw-rw--w-"));
        if (System.getProperty("user.name").equals("root")) {
            Files.setAttribute(Files.setAttribute(old, "unix:uid", 1234), "unix:gid", 4321);
        }
        succeed(command + " @b");
        assertEquals(
                Files.readAttributes(old, "unix:uid,gid,mode"),
                Files.readAttributes(directory.resolve("b"), "unix:uid,gid,mode"));
    }

    @ParameterizedTest
    @CsvSource({"luks,,''", "qcow2,'encrypt.format=luks,',encrypt."})
    void an_encrypted_disk_stays_encrypted(String format, @Nullable String first, String prefix) throws Exception {
        String secret = Objects.toString(first, "") + prefix + "key-secret=key";
        run("img create%s-f %s -o %s,%siter-time=1 @a 16M".formatted(SECRET, format, secret, prefix));
        serve("driver=%s,%s,file.filename=@a".formatted(format, secret));
        run("io -f raw -c write\t-P\t0\t15M\t1M " + GUEST);
        disk(1, "--decrypt", "move @b.raw");
        disk(1, "--decrypt", "snapshot @b.qed");
        succeed("move @b");
        succeed("snapshot @c");
        succeed("pull");
        for (String file : List.of("b", "c")) {
            assertFalse(Files.readString(directory.resolve(file), StandardCharsets.ISO_8859_1)
                    .contains("A".repeat(64)));
        }
        succeed("move --decrypt @plain");
        assertData("@plain");
    }

    @Test
    @Timeout(60)
    void a_full_backup_does_not_read_its_empty_target() throws Exception {
        run("img create -f qcow2 @a 1T");
        serve("driver=qcow2,file.filename=@a");
        run("backup run --monitor unix:@qmp --repo @repository");
    }

    @Test
    void backups_and_image_tools_store_an_encrypted_disk_as_plain_text_only_on_request() throws Exception {
        run("img create%s-f luks -o key-secret=key,iter-time=1 @a 16M".formatted(SECRET));
        serve("driver=raw,file.driver=luks,file.key-secret=key,file.file.filename=@a");
        Files.writeString(directory.resolve("key"), "00ff9c1be47a3d05c8b2619f4ed3a7702c8e55f1b6094ad8e3176cfa92bd4038");
        String backup = "backup run --monitor unix:@qmp --repo ";
        commands.expect(1, "--decrypt", backup + "@vault");
        run(backup + "@vault --encrypt --key-file @key");
        run(backup + "@plain --decrypt");
        String restore = "backup restore --repo @vault --key-file @key @restored";
        commands.expect(1, "--decrypt", restore);
        run(restore + " --decrypt");
        run("backup restore --repo @plain @other");

        run("img create -f raw @base 1M");
        run("img create%s-f qcow2 -o encrypt.format=luks,encrypt.key-secret=key,encrypt.iter-time=1 -b base -F raw @mid"
                .formatted(SECRET));
        String commit =
                "img commit%s--image-opts encrypt.key-secret=key,driver=qcow2,file.filename=@mid".formatted(SECRET);
        commands.expect(1, "--decrypt", commit);
        run(commit + " --decrypt");
        commands.expect(1, "--decrypt", "img create -f qcow2 -u -b mid -F qcow2 @top 1M");
        run("img create --decrypt -f qcow2 -u -b mid -F qcow2 @top 1M");
        String rebase =
                "img rebase%s-b base -F raw --image-opts backing.encrypt.key-secret=key,driver=qcow2,file.filename=@top"
                        .formatted(SECRET);
        commands.expect(1, "--decrypt", rebase);
        run(rebase + " --decrypt");
    }

    @ParameterizedTest
    @ValueSource(strings = {"qcow2", "qed", "overlay"})
    void a_template_is_pulled_but_not_overwritten(String format) throws Exception {
        run("img create -f raw @template 8M");
        run("io -f raw -c write\t-P\t65\t0\t1M @template");
        writes = 1;
        run("img create -f %s -b template -F raw @a 16M".formatted(format));
        run("img create -f qcow2 -b template -F raw @sibling");
        serve("driver=%s,file.filename=@a".formatted(format));
        disk(1, "--base", "merge");
        disk(1, "@sibling also depends", "merge --base @template");
        assertFalse(succeed("pull").contains("Can be deleted"));
        Files.delete(directory.resolve("template"));
        assertData("-f %s @a".formatted(format));
        succeed("move @b");
    }

    @ParameterizedTest
    @CsvSource({"pull,false", "merge --base @base,false", "pull,true", "merge --base @base,true"})
    void an_internal_snapshot_that_reads_the_backing_image_is_not_changed(String command, boolean isEncrypted)
            throws Exception {
        run("img create -f raw @base 16M");
        run("io -f raw -c write\t-P\t7\t8M\t1M @base");
        String secret = isEncrypted ? "encrypt.format=luks,encrypt.key-secret=key" : "lazy-refcounts=off";
        run("img create%s-f qcow2 -b base -F raw %s@a"
                .formatted(SECRET, isEncrypted ? "-o %s,encrypt.iter-time=1 ".formatted(secret) : ""));
        serve("driver=qcow2,file.filename=@a," + secret);
        execute("blockdev-snapshot-internal-sync", "device=a,name=monday");
        disk(1, "internal snapshot 'monday'", command + " --decrypt");
        execute("blockdev-snapshot-delete-internal-sync", "device=a,name=monday");
        run("io -f raw -c write\t-P\t0\t0\t16M " + GUEST);
        writes = 0;
        execute("blockdev-snapshot-internal-sync", "device=a,name=whole");
        succeed(command + " --decrypt");
    }

    @Test
    void internal_snapshots_below_a_raw_node_are_reported() throws Exception {
        run("img create -f qcow2 @a 16M");
        run("img snapshot -c old @a");
        serve("driver=raw,file.driver=qcow2,file.file.filename=@a");
        assertTrue(succeed("move @b").contains("internal snapshots"));
    }

    @Test
    void a_smaller_base_grows() throws Exception {
        run("img create -f raw @base 1M");
        run("img create -f qcow2 -b base -F raw @a 16M");
        serve("driver=qcow2,file.filename=@a");
        succeed("merge --base @base");
        assertData("@base");
    }

    @ParameterizedTest
    @ValueSource(strings = {"raw", "qcow2"})
    void backups_stay_incremental(String format) throws Exception {
        serveNew(format);
        String backup = "backup run --monitor unix:@qmp --repo @repository";
        run(backup);
        for (String command : List.of("move @b", "snapshot @c", "merge --base @b", "snapshot @d", "pull")) {
            write();
            succeed(command);
            assertFalse(commands.expect(0, "incremental", backup).contains("warning"));
        }
        run("backup restore --repo @repository @restored");
        assertData("@restored");
    }

    @ParameterizedTest
    @CsvSource({"'move,image=@c',move @c", "'merge,image=@a',merge --base @a", "pull,pull"})
    void a_backup_during_an_operation_is_incremental(String operation, String command) throws Exception {
        serveNew("qcow2");
        write();
        succeed("snapshot @b");
        write();
        String backup = "backup run --monitor unix:@qmp --repo @repository";
        run(backup);
        startSlow(operation);
        write();
        commands.expect(0, "incremental", backup);
        write();
        succeed(command);
        commands.expect(0, "incremental", backup);
        run("backup restore --repo @repository @restored");
        assertData("@restored");
    }

    @Test
    void a_file_that_takes_the_name_of_a_deleted_copy_is_kept() throws Exception {
        serveNew("raw");
        startSlowMove("@b");
        Files.delete(directory.resolve(
                files().stream().filter(it -> it.endsWith(".partial")).findAny().orElseThrow()));
        Path other = Files.writeString(directory.resolve("b"), "data");
        cancel();
        assertEquals("data", Files.readString(other));
    }

    @ParameterizedTest
    @CsvSource({"b,snapshot @c", "b,pull", "a,merge --base @a", "b,move @b"})
    void a_disk_is_saved_only_by_a_move_after_its_file_has_lost_its_name(String file, String command) throws Exception {
        serveNew("raw");
        succeed("snapshot @b");
        if (command.startsWith("move")) {
            succeed("pull");
        }
        Path renamed = Files.move(directory.resolve(file), directory.resolve("renamed"));
        disk(1, "rename it back", command);
        Files.copy(renamed, directory.resolve(file));
        disk(1, "rename it back", command);
        disk(0, "deleted, renamed or replaced", "status");
        assertFalse(succeed("move @saved").contains("no longer needs " + directory.resolve(file)));
        assertData("@saved");
    }

    @ParameterizedTest
    @ValueSource(strings = {"move", "snapshot"})
    void an_export_may_have_the_name_of_its_node(String command) throws Exception {
        run("img create -f raw @a 16M");
        execute("blockdev-add", "driver=raw,node-name=guest,file.filename=@a");
        execute("block-export-add", "type=nbd,id=guest,node-name=guest,name=a,writable=on");
        write();
        succeed(command + " @b");
        assertData("@b");
    }

    @Test
    void a_partial_merge_does_not_make_a_whole_one_succeed() throws Exception {
        serveNew("raw");
        succeed("snapshot @b");
        succeed("snapshot @c");
        succeed("merge --base @b");
        disk(1, "--base", "merge");
    }

    @Test
    void overlays_beside_the_target_of_a_link_prevent_a_merge() throws Exception {
        Path pool = Files.createDirectory(directory.resolve("pool"));
        run("img create -f raw @pool/base 16M");
        run("img create -f qcow2 -b base -F raw @pool/clone");
        Files.createSymbolicLink(directory.resolve("a"), pool.resolve("base"));
        run("img create -f qcow2 -b a -F raw @b");
        serve("driver=qcow2,file.filename=@b");
        disk(1, "clone also depends", "merge --base @a");
    }

    @Test
    void a_file_with_more_than_the_disk_is_not_deletable() throws Exception {
        run("img create -f raw @a 32M");
        serve("driver=raw,size=16777216,file.filename=@a");
        assertTrue(succeed("move @b").contains("only a part"));
    }

    @Test
    void a_reader_that_allows_writers_prevents_a_merge() throws Exception {
        serveNew("raw");
        succeed("snapshot @b");
        execute("blockdev-add", "driver=file,node-name=reader,read-only=on,force-share=on,filename=@a");
        Gate reader = daemon.graph().connect(daemon.graph().node("reader"), "reader", Access.shared(true));
        try {
            disk(1, "is reading", "merge --base @a");
            succeed("merge --force --base @a");
        } finally {
            daemon.graph().disconnect(reader);
        }
    }

    @ParameterizedTest
    @ValueSource(strings = {"clone", "base"})
    void another_export_of_the_same_node_prevents_a_merge(String exported) throws Exception {
        Files.createDirectory(directory.resolve("elsewhere"));
        run("img create -f raw @base 16M");
        run("img create -f qcow2 -b @base -F raw @a");
        run("img create -f qcow2 -b @base -F raw @elsewhere/clone");
        execute("blockdev-add", "driver=raw,node-name=base,read-only=on,file.filename=@base");
        execute("blockdev-add", "driver=qcow2,node-name=clone,backing=base,file.filename=@elsewhere/clone");
        execute("block-export-add", "type=nbd,id=other,node-name=" + exported);
        serve("driver=qcow2,backing=base,file.filename=@a");
        disk(1, exported + " also depends", "merge --disk guest --base @base");
        run("io -r -f raw -c read\t-P\t0\t0\t1M nbd+unix:///%s?socket=@nbd".formatted(exported));
    }

    @Test
    void filters_options_and_all_exports_follow() throws Exception {
        run("img create -f qcow2 @a 16M");
        run("img snapshot -c old @a");
        execute("object-add", "qom-type=throttle-group,id=limits");
        serve(
                "driver=throttle,throttle-group=limits,discard=unmap,cache.no-flush=on,file.driver=qcow2,file.file.filename=@a");
        execute("block-export-add", "type=nbd,id=second,name=second,node-name=a");
        assertTrue(succeed("move @b").contains("internal snapshots"));
        execute("blockdev-add", "driver=null-co,node-name=other");
        execute("block-export-add", "type=nbd,id=other,node-name=other");
        disk(1, "one of guest, other", "snapshot @c");
        succeed("snapshot --disk second @c");
        assertData("nbd+unix:///second?socket=@nbd");
        assertEquals(
                "a",
                monitor.execute("query-block-exports", Json.object())
                        .findValuesAsString("node-name")
                        .get(1));
        for (JsonNode node : monitor.execute("query-named-block-nodes", Json.object())) {
            assertTrue(
                    !node.path("drv").asString().equals("qcow2")
                            || node.at("/cache/no-flush").asBoolean(),
                    node.toString());
        }
    }
}
