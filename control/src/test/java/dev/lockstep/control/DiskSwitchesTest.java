package dev.lockstep.control;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotNull;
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
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.stream.Stream;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;

/// A daemon that is started again with the same nodes serves the data that was written after a switch.
class DiskSwitchesTest extends DaemonFixture {
    private static final String RAW = "raw,node-name=disk,file.driver=file,file.filename=@vm/a";
    private static final String QUORUM = "quorum,node-name=disk,vote-threshold=1,children.0.driver=file,"
            + "children.0.filename=@vm/a,children.1.driver=file,children.1.node-name=b,children.1.filename=@";

    private List<String> command = List.of();
    private Set<String> exported = Set.of("disk");
    private String server = "server";
    private int value;

    @BeforeEach
    void createImage() throws IOException {
        Files.write(Files.createDirectory(file("vm")).resolve("a"), new byte[SIZE]);
    }

    @ParameterizedTest
    @ValueSource(
            strings = {
                RAW,
                "file,node-name=disk,filename=@link",
                "file,node-name=f,filename=@vm/a raw,node-name=disk,file=f",
                "raw,node-name=disk,offset=65536,file.driver=file,file.filename=@vm/a",
                "raw,node-name=r,file.driver=file,file.filename=@vm/a copy-on-read,node-name=disk,file=r"
            })
    void followsMovesAfterTheOldDirectoryIsGone(String nodes) throws Exception {
        Files.createSymbolicLink(file("link"), Path.of("vm/a"));
        start(nodes.split(" "));
        move("b", "qcow2");
        move("c", "raw");
        Files.move(file("vm"), file("unmounted"));
        Files.delete(file("b"));
        assertSurvivesRestart();
    }

    /// The backup continues the history of `start-image`, which must not be that of another disk.
    @Test
    void reportsTheImageOfTheStartCommandUntilAnotherTakesItsName() throws Exception {
        start(RAW);
        move("b", "raw");
        assertEquals(file("vm/a").toString(), startImage());
        Files.move(file("vm/a"), file("old"));
        assertEquals(file("vm/a").toString(), startImage());
        restart();
        assertEquals(file("vm/a").toString(), startImage());
        Files.write(file("vm/a"), new byte[SIZE]);
        assertEquals("", startImage());
    }

    private String startImage() throws Exception {
        return run("query-disk-switches", "{}").at("/0/start-image").asText();
    }

    @Test
    void followsSnapshotsAndTheirMerge() throws Exception {
        start(RAW);
        snapshot("s1");
        snapshot("s2");
        assertSurvivesRestart();
        assertEquals("", runJob("block-commit", "'device': 'e'", true));
        Files.delete(file("s1"));
        Files.delete(file("s2"));
        assertSurvivesRestart();
        assertFalse(Files.exists(file("vm/a.switched")));
        snapshot("s2");
        assertSurvivesRestart();
    }

    @ParameterizedTest
    @ValueSource(strings = {"raw", "qcow2"})
    void movesBackToTheFirstNameAfterAnInterruptedAttempt(String format) throws Exception {
        start(RAW);
        move("b", "raw");
        assertSurvivesRestart();
        Files.delete(file("vm/a"));
        run("drive-mirror", "{'job-id': 'j', 'device': 'e', 'target': '@vm/a', 'sync': 'none', 'format': 'qcow2'}");
        restart();
        assertEquals(value, read("e", 0));
        move("vm/a", format);
        Files.delete(file("b"));
        assertSurvivesRestart();
        move("c", "raw");
        assertSurvivesRestart();
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void shortensAChainThatTheCommandSpellsOut(boolean streams) throws Exception {
        addImage("mid", "qcow2", SIZE, "");
        addImage("top", "qcow2", SIZE, "");
        start(
                RAW.replace("=disk", "=base"),
                "qcow2,node-name=mid,file.driver=file,file.filename=@mid.img,backing=base",
                "qcow2,node-name=disk,file.driver=file,file.filename=@top.img,backing=mid");
        assertEquals(
                "",
                streams
                        ? runJob("block-stream", "'device': 'e'", false)
                        : runJob("block-commit", "'device': 'e', 'top-node': 'mid'", false));
        Files.delete(file("mid.img"));
        assertSurvivesRestart();
    }

    @Test
    void followsTheFileBelowAFormatToANodeOfTheCommand() throws Exception {
        addImage("top", "qcow2", SIZE, "");
        Files.copy(file("top.img"), file("b"));
        start("file,node-name=t,filename=@b", "file,node-name=f,filename=@top.img", "qcow2,node-name=disk,file=f");
        assertEquals("", runJob("blockdev-mirror", "'device': 'f', 'target': 't', 'sync': 'full'", true));
        assertSurvivesRestart();
    }

    @Test
    void followsAReplacedChildOfAQuorum() throws Exception {
        Files.copy(file("vm/a"), file("b"));
        start(
                "file,node-name=a,filename=@vm/a",
                "file,node-name=b,filename=@b",
                "quorum,node-name=disk,vote-threshold=2,children.0=a,children.1=b");
        addFile("c", SIZE);
        assertEquals(
                "", runJob("blockdev-mirror", "'device': 'e', 'target': 'c', 'replaces': 'b', 'sync': 'full'", true));
        Files.delete(file("b"));
        assertSurvivesRestart();
    }

    @Test
    void acceptsACommandThatWasEditedAfterTheSwitch() throws Exception {
        start(RAW);
        snapshot("s");
        command = List.of(
                RAW.replace("=disk", "=base"), "qcow2,node-name=disk,file.driver=file,file.filename=@s,backing=base");
        assertSurvivesRestart();
        assertEquals("", runJob("block-commit", "'device': 'e'", true));
        Files.delete(file("s"));
        command = List.of(RAW);
        assertSurvivesRestart();
    }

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
            assertTrue(error.contains("-u -F raw -b '%s' '%s'".formatted(file("copy/a"), file("copy/s"))), error);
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
    @ValueSource(strings = {"state", "vm/a.switched.new"})
    void needsOnlyOneCopyOfTheRecord(String blocked) throws Exception {
        start(RAW);
        block(blocked);
        snapshot("s");
        assertSurvivesRestart();
    }

    @Test
    void staysOnTheOldImageIfTheSwitchFails() throws Exception {
        start(RAW);
        String snapshot = "{'device': 'e', 'snapshot-file': '@s'}";
        assertRejected(
                "Abort",
                "transaction",
                "{'actions': [{'type': 'blockdev-snapshot-sync', 'data': " + snapshot
                        + "}, {'type': 'abort', 'data': {}}]}");
        block("state");
        block("vm/a.switched.new");
        assertRejected("cannot record", "blockdev-snapshot-sync", snapshot);
        String error = runJob("drive-mirror", "'device': 'e', 'target': '@b', 'sync': 'full'", true);
        assertTrue(error.contains("cannot record"), error);
        assertSurvivesRestart();
        assertEquals(value, Files.readAllBytes(file("vm/a"))[0]);
    }

    @ParameterizedTest
    @ValueSource(strings = {"snapshot", "active commit", "commit"})
    void refusesToRecordTheNameOfAReplacedFile(String operation) throws Exception {
        start(RAW);
        if (!operation.equals("snapshot")) {
            snapshot("s1");
            snapshot("s2");
        }
        write("e", 0, ++value);
        Files.move(file("vm/a"), file("original"));
        Files.write(file("vm/a"), new byte[SIZE]);
        if (operation.equals("snapshot")) {
            assertRejected("rename it back", "blockdev-snapshot-sync", "{'device': 'e', 'snapshot-file': '@s1'}");
        } else {
            boolean isActive = operation.equals("active commit");
            String error = runJob("block-commit", "'device': 'e'" + (isActive ? "" : ", 'top': '@s1'"), isActive);
            assertTrue(error.contains("rename it back"), error);
        }
        move("b", "raw");
        Files.delete(file("vm/a"));
        assertSurvivesRestart();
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

    @Test
    void followsTheTrailIfTheFirstRecordWasNotUpdated() throws Exception {
        start(RAW);
        block("state");
        move("b", "raw");
        block("vm/a.switched.new");
        move("c", "raw");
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
    void returnsToTheOldNodeWhenItIsExportedInstead() throws Exception {
        start(RAW);
        move("b", "raw");
        daemon.unexport("e");
        export("e", "disk");
        assertSurvivesRestart();
    }

    @Test
    void recordsNothingForANodeFromTheMonitor() throws Exception {
        start(RAW);
        daemon.unexport("e");
        run("blockdev-del", "{'node-name': 'disk'}");
        addFile("disk", SIZE);
        export("e", "disk");
        snapshot("s");
        assertFalse(Files.exists(file("state")));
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

    @Test
    void exportsTheBaseBesideTheOverlayThatTheCommandNames() throws Exception {
        start(RAW);
        snapshot("s");
        exported = Set.of("base", "disk");
        command = List.of(
                RAW.replace("=disk", "=base"), "qcow2,node-name=disk,file.driver=file,file.filename=@s,backing=base");
        assertSurvivesRestart();
    }

    @Test
    void followsAQuorumWhoseCommandNamesAnAddedChild() throws Exception {
        String quorum = "quorum,node-name=disk,vote-threshold=1,children.0.driver=file,children.0.filename=@vm/a";
        start(quorum);
        addFile("b", SIZE);
        run("x-blockdev-change", "{'parent': 'disk', 'node': 'b'}");
        command = List.of(quorum + ",children.1.driver=file,children.1.filename=@b");
        move("c", "raw");
        assertSurvivesRestart();
    }

    @Test
    void leavesTheReplicationLinkOutOfARecordedQuorum() throws Exception {
        start(
                RAW.replace("=disk", "=local"),
                "quorum,node-name=disk,vote-threshold=1,read-pattern=fifo,children.0=local");
        addFile("peer", SIZE);
        add("link", "replication", "'mode': 'primary', 'file': 'peer'");
        run("xen-set-replication", "{'enable': true, 'primary': true}");
        run("x-blockdev-change", "{'parent': 'disk', 'node': 'link'}");
        assertEquals("", runJob("drive-mirror", "'device': 'local', 'target': '@b', 'sync': 'full'", true));
        assertSurvivesRestart();
        write("e", 0, 9);
        assertEquals(1, Files.readAllBytes(file("peer"))[0]);
        addFile("added", SIZE);
        run("x-blockdev-change", "{'parent': 'disk', 'node': 'added'}");
    }

    @Test
    void followsTheMovedTargetOfAColoSurvivor() throws Exception {
        addImage("hidden", "qcow2", SIZE, "");
        addImage("active", "qcow2", SIZE, "");
        exported = Set.of("target", "hidden", "disk");
        start(
                RAW.replace("=disk", "=target"),
                "qcow2,node-name=hidden,file.driver=file,file.filename=@hidden.img,backing=target",
                "qcow2,node-name=active,file.driver=file,file.filename=@active.img,backing=hidden",
                "replication,node-name=replica,mode=secondary,top-id=disk,file=active",
                "quorum,node-name=disk,vote-threshold=1,read-pattern=fifo,children.0=replica");
        run("xen-set-replication", "{'enable': true, 'primary': false}");
        run("xen-set-replication", "{'enable': false, 'primary': false, 'failover': true}");
        await().until(() -> run("query-replication", "{}").at("/0/state").asText(), "committed"::equals);
        assertEquals("", runJob("drive-mirror", "'device': 'target', 'target': '@b', 'sync': 'full'", true));
        assertSurvivesRestart();
        assertSurvivesRestart();
        assertEquals(value, Files.readAllBytes(file("b"))[0]);
    }

    @Test
    void followsAFileThatAReopenHasExchanged() throws Exception {
        start(RAW);
        addFile("b", SIZE);
        run("blockdev-reopen", "{'options': [{'driver': 'raw', 'node-name': 'disk', 'file': 'b'}]}");
        assertSurvivesRestart();
    }

    @Test
    void followsAMovedDataFile() throws Exception {
        addFile("meta", 0);
        addFile("data", 0);
        assertEquals("", create("'driver': 'qcow2', 'file': 'meta', 'data-file': 'data', 'size': " + SIZE));
        Files.write(file("data"), new byte[SIZE]);
        start(
                "file,node-name=d,filename=@data",
                "qcow2,node-name=disk,file.driver=file,file.filename=@meta,data-file=d");
        addFile("b", SIZE);
        assertEquals("", runJob("blockdev-mirror", "'device': 'd', 'target': 'b', 'sync': 'full'", true));
        assertSurvivesRestart();
        assertSurvivesRestart();
    }

    @Test
    void keepsTheRecordOfAnImageThatAnotherDiskPassesThrough() throws Exception {
        start(RAW);
        move("b", "raw");
        write("e", 0, 7);
        Files.write(file("second"), new byte[SIZE]);
        server = "second";
        start(RAW.replace("vm/a", "second"));
        move("vm/a", "raw");
        move("c", "raw");
        assertSurvivesRestart();
        Files.delete(file("vm/a"));
        server = "server";
        start(RAW);
        assertEquals(7, read("e", 0));
    }

    @ParameterizedTest
    @ValueSource(strings = {"vm/a", "second"})
    void rollsBackTheRecordsOfAllDisksOfATransaction(String blocked) throws Exception {
        Files.write(file("second"), new byte[SIZE]);
        start(RAW, "file,node-name=second,filename=@second");
        export("f", "second");
        block("state");
        block(blocked + ".switched.new");
        String action = "{'type': 'blockdev-snapshot-sync', 'data': {'device': '%1$s', 'snapshot-file': '@%1$s'}}";
        assertRejected(
                "cannot record",
                "transaction",
                "{'actions': [%s, %s]}".formatted(action.formatted("e"), action.formatted("f")));
        assertFalse(Files.exists(file("vm/a.switched")) || Files.exists(file("second.switched")));
        assertSurvivesRestart();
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
    void movesTheFirstWindowOfAFileWithoutTheSecond() throws Exception {
        start(RAW + ",offset=65536");
        write("e", 0, 7);
        start(RAW + ",offset=0,size=65536");
        snapshot("s");
        assertEquals("", runJob("block-commit", "'device': 'e'", true));
        move("b", "raw");
        assertSurvivesRestart();
        start(RAW + ",offset=65536");
        assertEquals(7, read("e", 0));
    }

    @ParameterizedTest
    @CsvSource({"b, b, b", "c, b, b", "b, d, b", "b, d, d"})
    void keepsAChildThatWasReplacedAfterASwitch(String before, String target, String after) throws Exception {
        Files.copy(file("vm/a"), file("b"));
        start(QUORUM + "b");
        addFile("c", SIZE);
        assertEquals(
                "", runJob("blockdev-mirror", "'device': 'e', 'target': 'c', 'replaces': 'b', 'sync': 'full'", true));
        start(QUORUM + before);
        assertEquals("", replaceChild("c", target));
        start(QUORUM + after);
        write("e", 0, 7);
        assertEquals(7, Files.readAllBytes(file(target))[0]);
    }

    @ParameterizedTest
    @CsvSource({"mv, false", "mv, true", "cp, false", "cp, true", "spelling, false", "host, false"})
    void refusesAQuorumThatTheDiskHasLeftUnderOtherPaths(String change, boolean moves) throws Exception {
        String quorum = startQuorum();
        if (moves) {
            move("vm/s", "qcow2");
        } else {
            snapshot("vm/s");
        }
        write("e", 0, ++value);
        stopDaemon();
        startDaemon();
        String changed = quorum.replace("@vm", "@new");
        switch (change) {
            case "mv" -> Files.move(file("vm"), file("new"));
            case "cp" -> copyDirectory();
            case "spelling" -> changed = quorum.replace("@vm", "@vm/.");
            default -> {
                Files.move(file("state"), file("elsewhere"));
                changed = quorum;
            }
        }

        command = List.of(changed);
        assertTrue(refusal().contains("to " + file("vm/s")), this::refusal);
        String location = ImagePlace.locate(KeyValues.parse(changed.replace("@", directory + "/"), "driver"));
        NamedImage reader = new NamedImage(store(), location, Start.NONE, true);
        assertNull(reader.resolve());
        assertTrue(reader.isProtected());

        switch (change) {
            case "mv" -> Files.move(file("new"), file("vm"));
            case "host" -> Files.move(file("elsewhere"), file("state"));
            default -> {}
        }
        start(quorum);
        assertEquals(value, read("e", 0));
    }

    @Test
    void forgetsTheSnapshotOfAQuorumOnlyInACopy() throws Exception {
        String quorum = startQuorum();
        snapshot("vm/s");
        assertSurvivesRestart();
        copyDirectory();
        command = List.of(quorum.replace("@vm", "@new"));

        assertTrue(records().forget(ImagePlace.of(refusal().replaceFirst(".* forget '(.*)'", "$1"))));

        restart();
        assertEquals(0, read("e", 0));
        start(quorum);
        assertEquals(value, read("e", 0));
    }

    @Test
    void servesACopyOfAQuorumFromBeforeItsSnapshot() throws Exception {
        String quorum = startQuorum();
        stopDaemon();
        startDaemon();
        copyDirectory();
        restart();
        snapshot("vm/s");
        start(quorum.replace("@vm", "@new"));
        assertSurvivesRestart();
    }

    @Test
    void servesAMergedQuorumAlthoughOneChildHasKeptItsMark() throws Exception {
        String quorum = startQuorum();
        snapshot("vm/s");
        write("e", 0, ++value);
        byte[] mark = Files.readAllBytes(file("vm/b.quorum.switched"));
        assertEquals("", runJob("block-commit", "'device': 'e'", true));
        assertFalse(Files.exists(file("vm/a.quorum.switched")) || Files.exists(file("vm/b.quorum.switched")));
        Files.write(file("vm/b.quorum.switched"), mark);
        assertSurvivesRestart();
        Files.move(file("vm"), file("new"));

        start(quorum.replace("@vm", "@new"));

        assertEquals(value, read("e", 0));
    }

    @Test
    void marksOnlyTheChildThatAMirrorHasReplaced() throws Exception {
        String quorum = startQuorum().replace("@vm", "@new");
        addFile("c", SIZE);
        assertEquals(
                "", runJob("blockdev-mirror", "'device': 'e', 'target': 'c', 'replaces': 'b', 'sync': 'full'", true));
        assertSurvivesRestart();
        stopDaemon();
        startDaemon();
        Files.move(file("vm"), file("new"));
        command = List.of(quorum);
        assertTrue(refusal().contains("is outdated"));

        start(quorum.replace("@new/b", "@c"));

        assertEquals(value, read("e", 0));
    }

    @Test
    void marksTheChildrenOfAQuorumWhoseRecordAnEarlierReleaseHasWritten() throws Exception {
        String quorum = startQuorum();
        snapshot("vm/s");
        Files.delete(file("vm/a.quorum.switched"));
        Files.delete(file("vm/b.quorum.switched"));
        assertSurvivesRestart();
        Files.move(file("vm"), file("new"));
        Files.delete(file("new/a"));
        Files.delete(file("new/a.quorum.switched"));
        command = List.of(quorum.replace("@vm", "@new"));
        assertTrue(refusal().contains("is outdated"));
    }

    @Test
    void deletesTheMarkThatANewChildFindsUnderItsName() throws Exception {
        startQuorum();
        move("moved", "raw");
        Files.move(file("vm/a"), file("x"));
        Files.move(file("vm/b"), file("y"));
        String other = QUORUM.replace("@vm/a", "@x");
        server = "other";
        start(other + "y");
        assertEquals("", replaceChild("y", "vm/b"));
        command = List.of(other + "vm/b");
        assertSurvivesRestart();
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void servesAnotherQuorumWhoseChildHasTheNameOfAMarkedOne(boolean isSameFile) throws Exception {
        startQuorum();
        move("moved", "raw");
        stopDaemon();
        startDaemon();
        Files.delete(file("vm/a.quorum"));
        if (isSameFile) {
            NamedImage.check(file("vm/a").toString(), NamedImage.Use.OVERWRITE);
        } else {
            Files.move(file("vm/a"), file("old"));
        }
        Files.write(file("vm/a"), new byte[SIZE]);
        Files.write(file("x"), new byte[SIZE]);
        server = "other";

        start(QUORUM + "x");

        assertSurvivesRestart();
    }

    @Test
    void marksTheChildrenInADirectoryWhoseNameHasAComma() throws Exception {
        Files.copy(file("vm/a"), file("vm/b"));
        Files.move(file("vm"), file("web, mail and dns"));
        start((QUORUM + "vm/b").replace("@vm", "@web,, mail and dns"));
        snapshot("s");
        Files.move(file("web, mail and dns"), file("vm"));
        command = List.of(QUORUM + "vm/b");
        assertTrue(refusal().contains("is outdated"));
    }

    private String startQuorum() throws Exception {
        Files.copy(file("vm/a"), file("vm/b"));
        start(QUORUM + "vm/b");
        return command.getFirst();
    }

    private void copyDirectory() throws IOException {
        Files.createDirectory(file("new"));
        try (Stream<Path> all = Files.list(file("vm"))) {
            for (Path each : all.toList()) {
                Files.copy(each, file("new").resolve(each.getFileName()), StandardCopyOption.COPY_ATTRIBUTES);
            }
        }
    }

    @Test
    void replacesNoChildOfAQuorumThatTheDiskHasLeft() throws Exception {
        Files.copy(file("vm/a"), file("b"));
        start(QUORUM + "b");
        move("c", "raw");
        String error = replaceChild("b", "d");
        assertTrue(error.contains("is outdated"), error);
    }

    @Test
    void advisesAMergeBeforeAChildBelowASnapshotIsReplaced() throws Exception {
        Files.copy(file("vm/a"), file("b"));
        start(QUORUM + "b");
        snapshot("s");
        write("e", 0, 7);
        String error = replaceChild("b", "d");
        assertTrue(error.contains("disk merge") && !error.contains("forget"), error);

        assertEquals("", runJob("block-commit", "'device': 'e'", true));
        assertEquals("", replaceChild("b", "d"));
        assertEquals(7, Files.readAllBytes(file("d"))[0]);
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

    @ParameterizedTest
    @ValueSource(strings = {"f", "e", "e f", "f e"})
    void followsWindowsThatShareAFileNode(String moved) throws Exception {
        exported = Set.of("first", "disk");
        start(
                "file,node-name=f,filename=@vm/a",
                "raw,node-name=first,offset=0,size=65536,file=f",
                "raw,node-name=disk,offset=65536,file=f");
        for (String device : moved.split(" ", -1)) {
            String job = "'device': '%1$s', 'target': '@%1$s', 'format': 'raw', 'sync': 'full'".formatted(device);
            assertEquals("", runJob("drive-mirror", job, true));
        }
        export("other", "first");
        write("other", 0, 7);
        assertSurvivesRestart();
        assertSurvivesRestart();
        export("other", "first");
        assertEquals(7, read("other", 0));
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
        assertNull(new NamedImage(store(), file("vm/a").toString(), new Start(server, List.of()), true).resolve());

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

    @Test
    void followsFromAnImageThatTheCommandWasChangedToMeanwhile() throws Exception {
        start(RAW);
        move("b", "raw");
        command = List.of(RAW.replace("vm/a", "b"));
        move("c", "raw");
        assertSurvivesRestart();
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

    private void leave(boolean moves) throws Exception {
        if (moves) {
            move("b", "qcow2");
        } else {
            snapshot("b");
        }
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void followsTheRecordsThatACrashInAMergeLeaves(boolean markIsStale) throws Exception {
        start(RAW);
        snapshot("s");
        write("e", 0, 7);
        if (markIsStale) {
            block("vm/a.switched.new");
        }
        run("block-commit", "{'job-id': 'j', 'device': 'e'}");
        Path base = Files.setLastModifiedTime(file("vm/a"), FileTime.fromMillis(1000));
        assertNotNull(new NamedImage(store(), base.toString(), new Start(server, List.of()), false).resolve());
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

    private String replaceChild(String child, String target) throws Exception {
        run(
                "quorum-replace",
                "{'job-id': 'j', 'node-name': 'disk', 'child': '@%s', 'target': '@%s'}".formatted(child, target));
        return dismiss();
    }

    /// Makes the state directory or a temporary file impossible to create, also for root.
    private void block(String name) throws IOException {
        Files.createFile(
                name.equals("state")
                        ? file(name)
                        : Files.createDirectory(file(name)).resolve("entry"));
    }

    private void move(String target, String format) throws Exception {
        assertEquals(
                "",
                runJob(
                        "drive-mirror",
                        "'device': 'e', 'sync': 'full', 'target': '@%s', 'format': '%s'".formatted(target, format),
                        true));
    }

    private void snapshot(String overlay) throws Exception {
        run("blockdev-snapshot-sync", "{'device': 'e', 'snapshot-file': '@%s'}".formatted(overlay));
    }

    private void assertSurvivesRestart() throws Exception {
        write("e", 0, ++value);
        restart();
        assertEquals(value, read("e", 0));
    }

    private void start(String... nodes) throws Exception {
        command = List.of(nodes);
        restart();
    }

    private void restart() throws Exception {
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

    private DiskRecords records() {
        return new DiskRecords(store());
    }

    private boolean forget(String name) throws Exception {
        stopDaemon();
        startDaemon();
        return records().forget(ImagePlace.of(file(name).toString()));
    }

    private String refusal() {
        return String.valueOf(assertThrows(IOException.class, this::restart).getMessage());
    }

    private List<Path> recordFiles() throws IOException {
        try (Stream<Path> all = Files.walk(directory)) {
            return all.filter(it -> it.toString().matches(".*\\.(switched|json)"))
                    .toList();
        }
    }

    private SwitchStore store() {
        return new SwitchStore(List.of(file("state")));
    }

    private Path file(String name) {
        return directory.resolve(name);
    }
}
