package dev.lockstep.control;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.open.Options;
import dev.lockstep.control.node.StartNodes;
import dev.lockstep.image.KeyValues;
import dev.lockstep.image.switches.DiskRecords;
import dev.lockstep.image.switches.ImagePlace;
import dev.lockstep.image.switches.NamedImage;
import dev.lockstep.image.switches.SwitchRecord;
import dev.lockstep.image.switches.SwitchRecord.Current;
import dev.lockstep.image.switches.SwitchRecord.Start;
import dev.lockstep.image.switches.SwitchStore;
import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.io.PrintStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardCopyOption;
import java.nio.file.attribute.FileTime;
import java.util.List;
import java.util.Map;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;

/// The files of a disk that has switched are copied, moved, changed or forgotten, or another server opens them.
class SwitchedFilesTest extends SwitchFixture {
    @ParameterizedTest
    @ValueSource(strings = {"moved/qmp", "vm/qmp"})
    void recognisesItsMonitorInAMovedDirectory(String monitor) throws Exception {
        server = "unix:" + file("vm/qmp");
        start(RAW);
        move("vm/b", "raw");
        assertSurvivesRestart();
        Files.move(file("vm"), file("moved"));
        command = List.of(RAW.replace("@vm", "@moved"));
        server = "unix:" + file("moved/other");
        assertTrue(refusal().contains("is outdated"));

        server = "unix:" + file(monitor);
        restart();

        assertEquals(value, read("e", 0));
        move("moved/c", "raw");
        assertSurvivesRestart();
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void overwritesAFormerImageUnlessItHasBeenReused(boolean isReused) throws Exception {
        start(RAW);
        write("e", 0, ++value);
        move("vm/b", "raw");
        assertSurvivesRestart();
        if (isReused) {
            Path former = Files.writeString(file("vm/a"), "precious");
            // The clock for file times may not have advanced since the disk's last write.
            Files.setLastModifiedTime(former, FileTime.fromMillis(1));
            assertRejected("contains data", "drive-mirror", "{'device': 'e', 'sync': 'full', 'target': '@vm/a'}");
            assertEquals("precious", Files.readString(former));
        } else {
            move("vm/a", "raw");
            assertSurvivesRestart();
        }
    }

    @Test
    void keepsACopiedDirectoryApartFromItsOriginal() throws Exception {
        start(RAW);
        move("vm/b", "raw");
        assertSurvivesRestart();
        Files.createDirectory(file("copy"));
        for (String name : List.of("a", "a.switched", "b")) {
            Files.copy(file("vm/" + name), file("copy/" + name));
        }
        start(RAW.replace("@vm", "@copy"));
        assertEquals(1, read("e", 0));
        assertSurvivesRestart();
        Files.move(file("vm"), file("moved"));
        start(RAW.replace("@vm", "@moved"));
        assertEquals(1, read("e", 0));
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void servesACopiedSnapshotOnlyOnTheCopiedBackingImage(boolean isRelative) throws Exception {
        start(RAW);
        run("blockdev-snapshot-sync", "{'device': 'e', 'snapshot-file': '@vm/s', 'snapshot-node-name': 's'}");
        if (isRelative) {
            run("change-backing-file", "{'device': 's', 'image-node-name': 's', 'backing-file': 'a'}");
        }
        assertSurvivesRestart();
        Files.createDirectory(file("copy"));
        for (String name : List.of("a", "a.switched", "s")) {
            Files.copy(file("vm/" + name), file("copy/" + name));
        }
        command = List.of(RAW.replace("@vm", "@copy"));

        if (isRelative) {
            restart();
            assertEquals(value, read("e", 0));
        } else {
            String error = refusal();
            assertTrue(error.contains("-u -F raw -b %s %s".formatted(file("copy/a"), file("copy/s"))), error);
        }
    }

    @Test
    void servesASnapshotThatWasRebasedAfterAKill() throws Exception {
        start(RAW);
        run("blockdev-snapshot-sync", "{'device': 'e', 'snapshot-file': '@vm/s', 'snapshot-node-name': 's'}");
        Files.copy(file("vm/a"), Files.createDirectory(file("new")).resolve("a"));
        run("change-backing-file", "{'device': 's', 'image-node-name': 's', 'backing-file': '@new/a'}");
        write("e", 0, ++value);
        stopDaemon();
        startDaemon();
        // A server that is killed before it closes the old image records no time.
        ImagePlace old = ImagePlace.of(file("vm/a").toString());
        Options options = KeyValues.parse("qcow2,file.driver=file,file.filename=" + file("vm/s"), "driver");
        List<String> layers = List.of("qcow2 ", "raw " + old.given(), "");
        Current current = new Current(1, ImagePlace.of(file("vm/s").toString()), options, layers, false);
        store().write(new SwitchRecord(old, new Start(server, List.of("raw ")), false, current, 0));

        restart();

        assertEquals(value, read("e", 0));
        assertTrue(run("query-named-block-nodes", "{}")
                .toString()
                .contains(file("new/a").toString()));
    }

    @Test
    void servesACopyOnItsTemplateAlthoughItsDirectoryHasAFileOfThatName() throws Exception {
        String template = "{'device': 'e', 'snapshot-file': '@vm/t', 'snapshot-node-name': 't'}";
        start(RAW);
        run("blockdev-snapshot-sync", template);
        start("qcow2,node-name=disk,file.driver=file,file.filename=@vm/t");
        run("blockdev-snapshot-sync", "{'device': 'e', 'snapshot-file': '@vm/s', 'snapshot-node-name': 's'}");
        run("change-backing-file", "{'device': 's', 'image-node-name': 's', 'backing-file': 't'}");
        assertSurvivesRestart();
        copyDirectory();
        Files.write(file("new/a"), new byte[1]);

        start("qcow2,node-name=disk,file.driver=file,file.filename=@new/t");

        assertEquals(value, read("e", 0));
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void readsACopyOfAMovedImageAndTheBaseOfASnapshot(boolean moves) throws Exception {
        start(RAW);
        leave(moves);
        copyDirectory();
        assertNull(new NamedImage(store(), file(moves ? "new/a" : "vm/a").toString(), Start.NONE, true).resolve());
    }

    @Test
    void protectsTheOldImageAfterAReadOnlyStart() throws Exception {
        start(RAW);
        snapshot("vm/s");
        write("e", 0, ++value);
        stopDaemon();
        startDaemon();
        Options node = KeyValues.parse(RAW.replace("@", directory + "/") + ",read-only=on", "driver");
        daemon.addNode(new StartNodes(store(), server, Map.of("disk", node), exported, _ -> true), node);
        daemon.switches().started();

        assertTrue(new NamedImage(store(), file("vm/a").toString(), Start.NONE, false).isProtected());
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void returnsToAForgottenSnapshot(boolean movesFirst) throws Exception {
        start(RAW);
        if (movesFirst) {
            move("b", "raw");
        }
        snapshot("s1");
        write("e", 0, ++value);
        snapshot("s2");
        snapshot("s3");
        write("e", 0, 99);
        assertTrue(forget("s1"));
        restart();
        assertEquals(value, read("e", 0));
        assertSurvivesRestart();
        snapshot("s4");
        assertSurvivesRestart();
    }

    @ParameterizedTest
    @CsvSource({"b, has been replaced", "vm/a, Other content", "vm/a.switched, cannot use the record"})
    void refusesAfterAFileIsReplacedUntilTheRecordIsDeleted(String replaced, String reason) throws Exception {
        start(RAW);
        move("b", "raw");
        write("e", 0, 1);
        Files.move(Files.write(file("other"), new byte[SIZE]), file(replaced), StandardCopyOption.REPLACE_EXISTING);
        String message =
                String.valueOf(assertThrows(IOException.class, this::restart).getMessage());
        assertTrue(message.contains(reason) && message.contains("lockstep disk forget"), message);
        assertTrue(store().delete(ImagePlace.of(file("vm/a").toString())));
        restart();
        assertEquals(0, read("e", 0));
    }

    @Test
    void doesNotFollowAMarkThatCameWithAnImage() throws Exception {
        addImage("top", "qcow2", SIZE, "");
        Files.copy(file("top.img"), file("vm/top.img"));
        start(RAW);
        addFile("private", SIZE);
        add("t", "qcow2", "'file': {'driver': 'file', 'filename': '@vm/top.img'}, 'backing': 'private'");
        assertEquals("", runJob("blockdev-mirror", "'device': 'e', 'target': 't', 'sync': 'none'", true));
        Files.createDirectory(file("download"));
        for (String name : List.of("a", "a.switched", "top.img")) {
            Files.copy(file("vm/" + name), file("download/" + name));
        }
        stopDaemon();
        startDaemon();
        Files.move(file("state"), file("state of another host"));
        IOException refusal = assertThrows(IOException.class, () -> start(RAW.replace("@vm", "@download")));
        assertTrue(refusal.toString().contains("download/top.img"), refusal::toString);
    }

    @ParameterizedTest
    @ValueSource(
            strings = {
                "raw,node-name=disk,offset=65536,file.driver=raw,file.node-name=r,file.file.driver=file,"
                        + "file.file.filename=@vm/a",
                "raw,node-name=r,file.driver=file,file.filename=@vm/a raw,node-name=disk,offset=65536,file=r"
            })
    void followsASnapshotBelowAWindowInAMovedDirectory(String nodes) throws Exception {
        start(nodes.split(" "));
        run("blockdev-snapshot-sync", "{'node-name': 'r', 'snapshot-file': '@vm/s', 'snapshot-node-name': 's'}");
        run("change-backing-file", "{'device': 's', 'image-node-name': 's', 'backing-file': 'a'}");
        assertSurvivesRestart();
        Files.move(file("vm"), file("moved"));

        start(nodes.replace("@vm", "@moved").split(" "));

        assertEquals(value, read("e", 0));
        assertEquals("", runJob("block-commit", "'device': 'r'", true));
        Files.delete(file("moved/s"));
        assertSurvivesRestart();
        assertEquals(
                List.of(),
                recordFiles().stream()
                        .filter(it -> it.startsWith(file("moved")))
                        .toList());
    }

    @Test
    void forgetsOnlyWithTheStateDirectoryOfTheServer() throws Exception {
        start(RAW);
        snapshot("s");
        write("e", 0, 7);
        ImagePlace old = ImagePlace.of(file("vm/a").toString());
        SwitchStore otherUser = new SwitchStore(List.of(file("other")));
        stopDaemon();
        startDaemon();
        assertThrows(IOException.class, () -> new DiskRecords(otherUser).forget(old));
        otherUser.overwrite(old.given());
        assertThrows(IOException.class, () -> new DiskRecords(otherUser).forget(old));
        assertTrue(forget("vm/a"));
        restart();
        assertEquals(0, read("e", 0));
    }

    @Test
    void reportsThatAnOverlayDependsOnAnOverwrittenImage() throws Exception {
        start(RAW);
        snapshot("s");
        store().overwrite(file("vm/a").toString());
        IOException refusal = assertThrows(IOException.class, this::restart);
        assertTrue(refusal.toString().contains("depends on the former content"), refusal::toString);
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void followsItsRecordAfterTheOldImageWasTouched(boolean moves) throws Exception {
        start(RAW);
        leave(moves);
        assertSurvivesRestart();
        stopDaemon();
        startDaemon();
        Files.setLastModifiedTime(file("vm/a"), FileTime.fromMillis(1000));
        restart();
        assertEquals(value, read("e", 0));
    }

    @ParameterizedTest
    @ValueSource(strings = {"raw", "qcow2"})
    void anotherServerWritesTheOldImageOnlyOnceItHasChanged(String format) throws Exception {
        addImage("template", "qcow2", SIZE, "");
        byte[] template = Files.readAllBytes(file("template.img"));
        Files.write(file("vm/a"), template);
        String node = RAW.replace("raw", format);
        start(node);
        if (format.equals("qcow2")) {
            // The old image is then written when it is closed.
            run("block-dirty-bitmap-add", "{'node': 'disk', 'name': 'b', 'persistent': true}");
        }
        write("e", 0, 5);
        move("b", "raw");
        write("e", 0, 7);
        server = "other";
        String message = refusal();
        assertTrue(message.contains(file("b").toString()) && message.contains("lockstep disk forget"), message);
        NamedImage read = new NamedImage(store(), file("vm/a").toString(), new Start(server, List.of()), true);
        assertTrue(assertThrows(IOException.class, read::resolve).getMessage().contains("--allow-outdated"));

        stopDaemon();
        startDaemon();
        Files.setLastModifiedTime(Files.write(file("vm/a"), template), FileTime.fromMillis(1000));
        restart();
        assertEquals(format.equals("raw") ? template[0] : 0, read("e", 0));
        write("e", 0, 9);
        assertEquals(7, Files.readAllBytes(file("b"))[0]);
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void refusesImagesThatWereCopiedWithoutTheirMarkUntilTheCurrentOneIsNamed(boolean moves) throws Exception {
        start(RAW);
        leave(moves);
        write("e", 0, ++value);
        stopDaemon();
        startDaemon();
        Files.delete(file("vm/a.switched"));
        for (String name : List.of("vm/a", "b")) {
            Files.move(Files.copy(file(name), file("copy")), file(name), StandardCopyOption.REPLACE_EXISTING);
        }
        assertTrue(refusal().contains(file("b").toString()));
        start(RAW.replace("vm/a", "b").replace("raw", "qcow2"));
        assertEquals(value, read("e", 0));
        assertEquals(List.of(), recordFiles());
    }

    @Test
    void onlyTheDisksServerRetiresItsRecords() throws Exception {
        start(RAW);
        move("b", "raw");
        move("c", "raw");
        server = "maintenance";
        start(RAW.replace("vm/a", "c"));
        write("e", 0, 7);
        server = "server";
        start(RAW);
        assertEquals(7, read("e", 0));
        start(RAW.replace("vm/a", "c"));
        assertEquals(List.of(), recordFiles());
        server = "other";
        start(RAW);
        assertEquals(0, read("e", 0));
    }

    @ParameterizedTest
    @ValueSource(strings = {"on", "off"})
    void forgetsNoImageOfADiskThatIsServed(String locking) throws Exception {
        start(RAW);
        Files.write(file("b"), new byte[SIZE]);
        add("t", "file", "'filename': '@b', 'locking': '%s'".formatted(locking));
        assertEquals("", runJob("blockdev-mirror", "'device': 'e', 'target': 't', 'sync': 'full'", true));
        ImagePlace old = ImagePlace.of(file("vm/a").toString());
        for (int starts = 0; starts < 2; starts++) {
            IOException refusal =
                    assertThrows(IOException.class, () -> records().forget(old));
            assertTrue(refusal.toString().contains("is in use"), refusal::toString);
            assertSurvivesRestart();
        }
        assertTrue(forget("vm/a"));
        restart();
        assertEquals(0, read("e", 0));
    }

    @Test
    void keepsADiskThatExistedWhenItsOldNameWasFirstOverwritten() throws Exception {
        start(RAW);
        move("b", "raw");
        store().overwrite(file("vm/a").toString());
        assertTrue(refusal().matches(".*Other content.*converting the disk back.*disk forget.*"));
        Files.move(file("b"), file("unmounted"));
        store().overwrite(file("vm/a").toString());
        assertTrue(refusal().contains(file("b") + " (raw). That image is missing"));
    }

    @Test
    void opensANewImageOfTheOldNameOnceTheDiskIsDeleted() throws Exception {
        start(RAW);
        move("b", "raw");
        stopDaemon();
        startDaemon();
        Files.delete(file("b"));
        store().overwrite(file("vm/a").toString());
        PrintStream before = System.err;
        ByteArrayOutputStream warnings = new ByteArrayOutputStream();
        System.setErr(new PrintStream(warnings, true, UTF_8));
        try {
            restart();
        } finally {
            System.setErr(before);
        }
        assertTrue(warnings.toString(UTF_8).contains(file("b") + " was missing"));
        assertEquals(List.of(), recordFiles());
        assertSurvivesRestart();
    }

    @Test
    void followsASnapshotOfAnImageWithBitmapsInACopiedOrMovedDirectory() throws Exception {
        addImage("top", "qcow2", SIZE, "");
        Files.copy(file("top.img"), file("vm/a"), StandardCopyOption.REPLACE_EXISTING);
        String node = RAW.replace("raw", "qcow2");
        start(node);
        run("block-dirty-bitmap-add", "{'node': 'disk', 'name': 'b', 'persistent': true}");
        write("e", 0, 7);
        run("blockdev-snapshot-sync", "{'device': 'e', 'snapshot-file': '@vm/s', 'snapshot-node-name': 's'}");
        run("change-backing-file", "{'device': 's', 'image-node-name': 's', 'backing-file': 'a'}");
        assertSurvivesRestart();
        Files.createDirectory(file("copy"));
        for (String name : List.of("a", "a.switched", "s")) {
            Files.copy(file("vm/" + name), file("copy/" + name));
        }
        start(node.replace("@vm", "@copy"));
        assertEquals(value, read("e", 0));
        Files.move(file("vm"), file("moved"));
        start(node.replace("@vm", "@moved"));
        assertEquals(value, read("e", 0));
    }

    private void leave(boolean moves) throws Exception {
        if (moves) {
            move("b", "qcow2");
        } else {
            snapshot("b");
        }
    }

    private List<Path> recordFiles() throws IOException {
        try (Stream<Path> all = Files.walk(directory)) {
            return all.filter(it -> it.toString().matches(".*\\.(switched|json)"))
                    .toList();
        }
    }
}
