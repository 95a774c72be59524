package dev.lockstep.it.daemon;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.Slow;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Peer;
import dev.lockstep.it.Tool;
import java.io.File;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.attribute.PosixFilePermissions;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/// What the commands make of an image that a disk has left.
@Slow
class DiskRestartIT {
    @TempDir
    private Path directory;

    @BeforeEach
    void createImage() {
        succeed("img create -f raw @old 2M");
    }

    @ParameterizedTest
    @ValueSource(strings = {"-f raw @old", "--cache=writethrough -o 65536 @old"})
    void a_killed_server_serves_the_moved_disk(String image) throws Exception {
        try (Lockstep server = serve(image)) {
            succeed("ctl --monitor unix:@qmp drive-mirror job-id=j device=disk sync=full format=qcow2 target=@new");
            succeed("ctl --monitor unix:@qmp job watch j");
            succeed("ctl --monitor unix:@qmp job-complete id=j");
            io(server, "write -f -P 7 4k 4k");
            assertEquals(
                    image.contains("writethrough"),
                    succeed("ctl --json --monitor unix:@qmp query-named-block-nodes")
                            .contains("write-through"));
            for (File descriptor : Objects.requireNonNull(new File("/proc/" + server.pid() + "/fd").listFiles())) {
                assertFalse(descriptor.getCanonicalPath().endsWith("/old"));
            }
            server.kill9();
        }
        Files.delete(directory.resolve("old"));
        try (Lockstep server = serve(image)) {
            io(server, "read -P 7 4k 4k");
        }
    }

    @Test
    void a_moved_image_is_read_only_on_request_and_not_written_until_it_is_forgotten() throws Exception {
        try (Lockstep _ = serve("-f raw @old")) {
            succeed("disk move --monitor unix:@qmp @new");
            for (String command : List.of("copy @old @out", "img convert @old @out", "img dd if=@old of=@out")) {
                assertTrue(assertReportsSwitch(1, command).contains("--allow-outdated"));
                assertFalse(
                        assertReportsSwitch(0, command + " --allow-outdated").contains("forget"));
                Files.delete(directory.resolve("out"));
            }
            succeed("img compare -U @old @new");
            assertTrue(run("disk forget @old").errors().contains("is in use"));
        }
        for (String command :
                List.of("img resize -f raw @old 4M", "io -f raw -c flush @old", "nbd -f raw -k @other @old")) {
            assertTrue(assertReportsSwitch(1, command).contains("lockstep disk forget"));
        }
        succeed("img create -f qcow2 -b @old -F raw @clone");
        succeed("img convert @clone @flat");
        succeed("disk forget @old");
        succeed("io -f raw -c flush @old");
    }

    @ParameterizedTest
    @ValueSource(strings = {"move", "snapshot"})
    void an_old_image_is_maintained_only_while_the_disk_reads_from_it(String operation) {
        succeed("img create -f qcow2 @old 2M");
        try (Lockstep _ = serve("-f qcow2 @old")) {
            succeed("disk " + operation + " --monitor unix:@qmp @new");
        }
        assertReportsSwitch(1, "img bench -w -c 1 @old");
        for (String command : List.of(
                "amend -o lazy_refcounts=on @old", "bitmap --add @old b", "rebase -u @old", "snapshot -c s @old")) {
            assertEquals(operation.equals("move") ? 1 : 0, run("img " + command).exit(), command);
        }
    }

    @Test
    void one_copy_of_a_quorum_or_a_pair_is_not_written_alone() throws Exception {
        succeed("img create -f raw quorum:2/3:@a:@b:@c 2M");
        succeed("io -f raw -c flush quorum:2/3:@a:@b:@c");
        assertTrue(run("img resize -f raw @a 4M").errors().contains("one child of a quorum"));
        assertTrue(run("copy --force @old @a").errors().contains("one child of a quorum"));
        succeed("copy --force @old quorum:2/3:@a:@b:@c");
        serve("-f raw @a").close();

        String node =
                "colo secondary --name d --export unix:@nbd --mode sync -f raw --disk @old --listen unix:@data --monitor unix:@node";
        succeed("img create -f raw @peer 2M");
        try (Lockstep _ = Lockstep.start(words(node));
                Lockstep _ = Lockstep.start(words("colo primary --name d -f raw --disk @peer --sync none"
                        + " --secondary nbd+unix:///d?socket=@data --secondary-monitor unix:@node"
                        + " --monitor unix:@qmp --export unix:@guest"))) {
            succeed("colo status --wait --monitor unix:@qmp");
        }
        succeed("img create -f qcow2 -b @old -F raw @top");
        try (Lockstep _ = serve("-f qcow2 @top")) {
            assertTrue(run("ctl --monitor unix:@qmp block-commit job-id=j device=disk")
                    .errors()
                    .contains("one copy of a pair"));
        }
        assertTrue(run("img commit @top").errors().contains("one copy of a pair"));
        Files.delete(directory.resolve("top"));
        try (Lockstep _ = serve("-f raw @b")) {
            for (String command : List.of(
                    "nbd -f raw -k @other @old",
                    "io -f raw -c flush @old",
                    "img convert --force -f raw @c @old",
                    "img convert -n -f raw @c @old",
                    "copy @c @old",
                    "backup restore --repo @repo @old",
                    "disk move --monitor unix:@qmp --force @old",
                    "ctl --monitor unix:@qmp drive-backup job-id=j device=disk sync=full target=@old",
                    "ctl --monitor unix:@qmp drive-mirror job-id=j device=disk sync=full mode=existing target=@old")) {
                String errors = run(command).errors();
                assertTrue(errors.contains("one copy of a pair"), command + ": " + errors);
            }
        }
        succeed("img create --force -f raw @peer 2M");
        succeed("img convert -f raw @old @out");
        Lockstep.start(words(node)).close();
    }

    @Test
    void a_quorum_needs_attention_until_its_snapshot_is_forgotten_or_merged() {
        succeed("img create -f raw quorum:1/2:@a:@b 2M");
        try (Lockstep server = serve("-f raw quorum:1/2:@a:@b")) {
            succeed("disk snapshot --monitor unix:@qmp @top");
            io(server, "write -P 7 0 4k");
        }
        assertReportsSwitch(2, "quorum status quorum:1/2:@a:@b");
        assertReportsSwitch(1, "nbd -f raw -k @other quorum:1/2:@./a:@./b");
        succeed("disk forget quorum:1/2:@a:@b");
        try (Lockstep server = serve("-f raw quorum:1/2:@a:@b")) {
            io(server, "read -P 0 0 4k");
            succeed("disk snapshot --monitor unix:@qmp @second");
            io(server, "write -P 7 0 4k");
            Peer.Result status = Lockstep.run(words("quorum status --monitor unix:@qmp"));
            assertEquals(2, status.exit(), status::toString);
            succeed(status.output().replaceFirst("(?s).*`lockstep (disk merge.*?)`.*", "$1") + " --monitor unix:@qmp");
            succeed("quorum status --monitor unix:@qmp");
        }
        succeed("quorum verify quorum:1/2:@./a:@./b");
        try (Lockstep server = serve("-f raw quorum:1/2:@./a:@./b")) {
            io(server, "read -P 7 0 4k");
        }
    }

    @Test
    void a_new_quorum_has_no_note_of_the_disk_that_has_left_its_files() {
        succeed("img create -f raw quorum:1/2:@a:@b 2M");
        try (Lockstep _ = serve("-f raw quorum:1/2:@a:@b")) {
            succeed("disk move --force --monitor unix:@qmp @new");
        }
        succeed("img create --force -f raw quorum:1/2:@a:@b 2M");
        succeed("io -f raw -c flush quorum:1/2:@a:@b");
    }

    @Test
    void another_host_takes_a_quorum_over_only_after_its_snapshot_is_forgotten() throws Exception {
        succeed("img create -f raw @second 2M");
        String quorum = "quorum:1/2:nbd+unix:///?socket=@a:nbd+unix:///?socket=@b";
        Map<String, String> otherHost = Map.of("LOCKSTEP_STATE_DIR", directory + "/other-host");
        try (Lockstep _ = Lockstep.start(words("nbd -t -e 0 -f raw -k @a @old"));
                Lockstep _ = Lockstep.start(words("nbd -t -e 0 -f raw -k @b @second"))) {
            try (Lockstep server = serve("-f raw " + quorum)) {
                succeed("disk snapshot --monitor unix:@qmp @top");
                server.kill9();
            }
            String[] takeover = words("nbd -t -f raw -k @other " + quorum);
            String errors = Lockstep.run(otherHost, takeover).errors();
            assertTrue(errors.contains("has switched to " + directory + "/top on host "), errors);

            Lockstep.run(otherHost, words("disk forget " + quorum)).expectSuccess();

            try (Lockstep server = Lockstep.start(otherHost, takeover)) {
                io(server, "write 0 4k");
            }
        }
    }

    @Test
    void a_base_with_an_overlay_is_served_read_only() {
        succeed("img create -f qcow2 -b @old -F raw @clone");
        try (Lockstep server = serve("-f raw @old")) {
            Tool.succeed("io", "-r", "-f", "raw", "-c", "read 0 4k", server.uri());
            assertEquals(
                    1,
                    Tool.run("io", "-f", "raw", "-c", "write 0 4k", server.uri())
                            .exit());
        }
    }

    @Test
    void an_overlay_that_the_disk_has_left_never_makes_its_base_read_only() throws Exception {
        try (Lockstep _ = serve("-f raw @old")) {
            succeed("disk snapshot --monitor unix:@qmp @left");
            succeed("disk move --shallow --monitor unix:@qmp @new");
            succeed("disk merge --monitor unix:@qmp");
        }
        // The first start deletes the switch records.
        for (int start = 0; start < 2; start++) {
            try (Lockstep server = serve("-f raw @old")) {
                io(server, "write 0 4k");
            }
        }
    }

    @Test
    void a_left_overlay_protects_its_base_while_a_clone_reads_through_it() throws Exception {
        succeed("img create -f qcow2 -b @old -F raw @left");
        try (Lockstep _ = serve("-f qcow2 @left")) {
            succeed("disk snapshot --monitor unix:@qmp @top");
            succeed("img create -f qcow2 -b @left -F qcow2 @clone");
            succeed("disk move --monitor unix:@qmp @new");
        }
        String errors = run("img resize -f raw @old 4M").errors();
        assertTrue(errors.contains("it is the backing file of"), errors);

        Files.delete(directory.resolve("clone"));
        succeed("img resize -f raw @old 4M");
    }

    /// Earlier releases have written no lists of overlays.
    @Test
    void the_switch_record_alone_lets_a_snapshot_on_an_export_open_its_base() throws Exception {
        succeed("img create -f raw @volume 8M");
        try (Lockstep _ = Lockstep.start(words("nbd -t -e 0 -f raw -k @far @volume"))) {
            try (Lockstep server = serve("-f raw @old")) {
                io(server, "write -P 7 0 4k");
                succeed("disk snapshot --monitor unix:@qmp nbd+unix:///?socket=@far");
            }
            Files.delete(directory.resolve("old.overlays"));
            Files.setPosixFilePermissions(directory.resolve("old"), PosixFilePermissions.fromString("rw-------"));
            try (Lockstep server = serve("-f raw @old")) {
                io(server, "read -P 7 0 4k");
            }
        }
    }

    @Test
    void a_snapshot_does_not_permit_writes_to_the_public_file_that_an_image_names() throws Exception {
        Files.createDirectory(directory.resolve("downloads"));
        for (Path path : List.of(directory, directory.resolve("old"))) {
            Files.setPosixFilePermissions(path, PosixFilePermissions.fromString("rwxr-xr-x"));
        }
        succeed("img create -f qcow2 -b @old -F raw @downloads/image");
        Files.delete(directory.resolve("old.overlays"));
        try (Lockstep _ = serve("-f qcow2 @downloads/image")) {
            succeed("disk snapshot --monitor unix:@qmp @new");
            String errors = run("ctl --monitor unix:@qmp block-commit job-id=j device=disk")
                    .errors();
            assertTrue(errors.contains("img accept"), errors);
        }
    }

    @Test
    void a_refused_command_changes_no_record() throws Exception {
        succeed("img create -f raw @large 4M");
        try (Lockstep _ = serve("-f raw @old")) {
            succeed("disk snapshot --monitor unix:@qmp @new");
            assertEquals(1, run("img convert -n @large @old").exit());
        }
        String record = Files.readString(directory.resolve("old.switched"));
        for (String command : List.of(
                "img convert -n @large @old",
                "nbd -f raw -k @missing/nbd --monitor unix:@qmp @old",
                "nbd -f qcow2 -k @missing/nbd --monitor unix:@qmp @new")) {
            assertEquals(1, run(command).exit(), command);
            assertEquals(record, Files.readString(directory.resolve("old.switched")), command);
        }
        try (Lockstep _ = serve("-f qcow2 @new")) {
            assertFalse(Files.exists(directory.resolve("old.switched")));
        }
    }

    @Test
    void a_read_only_export_of_another_daemon_has_the_old_data_on_request() {
        try (Lockstep server = serve("-f raw @old")) {
            succeed("disk move --monitor unix:@qmp @new");
            io(server, "write -f -P 7 0 4k");
        }
        succeed("daemon --allow-outdated --daemonize --chardev socket,id=c,path=@other,server=on,wait=off --monitor c"
                + " --blockdev file,node-name=d,filename=@old"
                + " --nbd-server addr.type=unix,addr.path=@nbd --export nbd,id=e,node-name=d");
        try {
            Tool.succeed(
                    "io",
                    "-r",
                    "-f",
                    "raw",
                    "-c",
                    "read -P 0 0 4k",
                    "nbd+unix:///d?socket=" + directory.resolve("nbd"));
        } finally {
            succeed("ctl --monitor unix:@other quit");
        }
    }

    @Test
    void an_offline_commit_of_the_second_snapshot_returns_to_the_first() throws Exception {
        try (Lockstep server = serve("-f raw @old")) {
            succeed("disk snapshot --monitor unix:@qmp @first");
            succeed("disk snapshot --monitor unix:@qmp @second");
            io(server, "write -f -P 7 4k 4k");
        }
        succeed("img commit @second");
        Files.delete(directory.resolve("second"));
        try (Lockstep server = serve("-f raw @old")) {
            io(server, "read -P 7 4k 4k");
            succeed("disk merge --monitor unix:@qmp");
        }
        assertReportsSwitch(1, "img commit @first");
    }

    @Test
    void a_snapshot_can_be_copied_and_is_current_after_an_offline_commit() throws Exception {
        try (Lockstep server = serve("-f raw @old")) {
            succeed("disk snapshot --monitor unix:@qmp @new");
            io(server, "write -f -P 7 4k 4k");
            assertReportsSwitch(0, "img convert @old @out");
        }
        succeed("img commit @new");
        Files.delete(directory.resolve("new"));
        try (Lockstep server = serve("-f raw @old")) {
            io(server, "read -P 7 4k 4k");
        }
    }

    @Test
    void a_backup_of_the_start_node_has_the_current_data() throws Exception {
        succeed("daemon --daemonize --chardev socket,id=c,path=@qmp,server=on,wait=off --monitor c"
                + " --blockdev raw,node-name=d,file.driver=file,file.filename=@old"
                + " --nbd-server addr.type=unix,addr.path=@nbd --export nbd,id=e,node-name=d,writable=on");
        try {
            succeed("ctl --monitor unix:@qmp blockdev-snapshot-sync device=e snapshot-file=@new");
            Tool.succeed(
                    "io", "-f", "raw", "-c", "write -P 7 0 4k", "nbd+unix:///d?socket=" + directory.resolve("nbd"));
            succeed("backup run --monitor unix:@qmp --repo @repo --disk d");
        } finally {
            succeed("ctl --monitor unix:@qmp quit");
        }
        succeed("backup restore --repo @repo @out");
        assertEquals(7, Files.readAllBytes(directory.resolve("out"))[0]);
    }

    @Test
    void the_inline_drive_of_a_device_is_followed() {
        for (String overlay : List.of("first", "second")) {
            succeed("daemon --daemonize --chardev socket,id=c,path=@qmp,server=on,wait=off --monitor c"
                    + " --device virtio-blk,id=d,drive.driver=raw,drive.file.driver=file,drive.file.filename=@old");
            try {
                succeed("ctl --monitor unix:@qmp blockdev-snapshot-sync device=d snapshot-file=@" + overlay);
            } finally {
                succeed("ctl --monitor unix:@qmp quit");
            }
            await().until(() -> !Files.exists(directory.resolve("qmp")));
        }
        assertTrue(succeed("img info -U @second").contains("first"));
    }

    private String assertReportsSwitch(int status, String command) {
        Peer.Result result = run(command);
        assertEquals(status, result.exit(), result::toString);
        assertTrue(result.toString().contains("has switched to"), result::toString);
        return result.toString();
    }

    private Peer.Result run(String command) {
        return command.startsWith("nbd") ? Lockstep.run(words(command)) : Tool.run(words(command));
    }

    private static void io(Lockstep server, String command) {
        Tool.succeed("io", "-f", "raw", "-c", command, server.uri());
    }

    private Lockstep serve(String image) {
        return Lockstep.start(words("nbd -t -k @nbd --monitor unix:@qmp " + image));
    }

    private String succeed(String command) {
        return command.startsWith("img") ? Tool.succeed(words(command)) : Lockstep.succeed(words(command));
    }

    private String[] words(String command) {
        return command.replace("@", directory + "/").split(" ");
    }
}
