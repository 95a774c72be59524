package dev.lockstep.control;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.image.switches.NamedImage;
import dev.lockstep.image.switches.SwitchRecord.Start;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.attribute.FileTime;
import java.util.List;
import java.util.Set;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/// A daemon that is started again with the same nodes serves the data that was written after a switch.
class DiskSwitchesTest extends SwitchFixture {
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

    @Test
    void followsTheTrailIfTheFirstRecordWasNotUpdated() throws Exception {
        start(RAW);
        block("state");
        move("b", "raw");
        block("vm/a.switched.new");
        move("c", "raw");
        assertSurvivesRestart();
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
    void aDiskFromTheMonitorIsNotWrittenWithoutItsSnapshot() throws Exception {
        addAndExport("raw", "vm/a");
        snapshot("vm/s");
        write("e", 0, 7);

        String refusal =
                assertThrows(Exception.class, () -> addAndExport("raw", "vm/a")).getMessage();
        assertTrue(
                refusal.contains("is outdated") && refusal.contains(file("vm/s").toString()), refusal);

        addAndExport("qcow2", "vm/s");
        assertEquals(7, read("e", 0));
        assertEquals("", runJob("block-commit", "'device': 'e'", true));
        addAndExport("raw", "vm/a");
        assertEquals(7, read("e", 0));
    }

    @Test
    void aDiskFromTheMonitorMayHaveTheNodeNameOfOneThatHasMoved() throws Exception {
        start(RAW);
        daemon.switches().trackAdded(store(), server);
        daemon.unexport("e");
        run("blockdev-del", "{'node-name': 'disk'}");
        addFile("disk", SIZE);
        export("e", "disk");
        snapshot("s");
        assertTrue(Files.exists(file("disk.switched")));
        assertFalse(Files.exists(file("vm/a.switched")));
    }

    /// Restarts the daemon without a disk, and adds one as a script would.
    private void addAndExport(String format, String image) throws Exception {
        stopDaemon();
        startDaemon();
        daemon.switches().trackAdded(store(), server);
        run(
                "blockdev-add",
                "{'driver': '%s', 'node-name': 'disk', 'file': {'driver': 'file', 'filename': '@%s'}}"
                        .formatted(format, image));
        export("e", "disk");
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
        await().until(() -> run("query-replication", "{}").at("/0/state").asString(), "committed"::equals);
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
    void followsFromAnImageThatTheCommandWasChangedToMeanwhile() throws Exception {
        start(RAW);
        move("b", "raw");
        command = List.of(RAW.replace("vm/a", "b"));
        move("c", "raw");
        assertSurvivesRestart();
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

    private String startImage() throws Exception {
        return run("query-disk-switches", "{}").at("/0/start-image").asString();
    }

    /// Makes the state directory or a temporary file impossible to create, also for root.
    private void block(String name) throws IOException {
        Files.createFile(
                name.equals("state")
                        ? file(name)
                        : Files.createDirectory(file(name)).resolve("entry"));
    }
}
