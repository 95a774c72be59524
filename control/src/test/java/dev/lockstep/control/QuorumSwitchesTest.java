package dev.lockstep.control;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Digests;
import dev.lockstep.block.file.ImageIdentity;
import dev.lockstep.block.open.Inherited;
import dev.lockstep.block.open.Options;
import dev.lockstep.image.Drivers;
import dev.lockstep.image.KeyValues;
import dev.lockstep.image.OpenImage;
import dev.lockstep.image.switches.ImagePlace;
import dev.lockstep.image.switches.NamedImage;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;
import tools.jackson.databind.node.ObjectNode;

/// Switches of a disk that is a quorum, and the note or the earlier release's marks in a quorum that it has left.
class QuorumSwitchesTest extends SwitchFixture {
    private static final String QUORUM = "quorum,node-name=disk,vote-threshold=1,children.0.driver=file,"
            + "children.0.filename=@vm/a,children.1.driver=file,children.1.node-name=b,children.1.filename=@";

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
        stopDaemon();
        startDaemon();
        Options tree = tree(changed);
        assertThrows(BlockException.class, () -> OpenImage.open(tree, Inherited.NOTHING, Drivers.all()));
        OpenImage.open(tree, Inherited.NOTHING.withReadOnly(true), Drivers.all())
                .close();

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

        assertTrue(refusal().contains("disk forget"));
        stopDaemon();
        startDaemon();

        assertTrue(records().forget(tree(command.getFirst()), Drivers.all()));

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
        markAsEarlierRelease();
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
    void servesTheCurrentDataOfAMovedQuorumWhoseChildAMirrorHasReplaced() throws Exception {
        String quorum = startQuorum().replace("@vm", "@new");
        addFile("c", SIZE);
        assertEquals(
                "", runJob("blockdev-mirror", "'device': 'e', 'target': 'c', 'replaces': 'b', 'sync': 'full'", true));
        assertSurvivesRestart();
        stopDaemon();
        startDaemon();
        Files.move(file("vm"), file("new"));
        start(quorum);
        assertEquals(value, read("e", 0));

        start(quorum.replace("@new/b", "@c"));

        assertEquals(value, read("e", 0));
    }

    @Test
    void deletesTheMarkThatANewChildFindsUnderItsName() throws Exception {
        startQuorum();
        move("moved", "raw");
        markAsEarlierRelease();
        Files.move(file("vm/a"), file("x"));
        Files.move(file("vm/b"), file("y"));
        Files.delete(file("vm/a.quorum"));
        Files.delete(file("vm/b.quorum"));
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
        markAsEarlierRelease();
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
    void refusesALeftQuorumFromADirectoryWhoseNameHasAComma() throws Exception {
        Files.copy(file("vm/a"), file("vm/b"));
        Files.move(file("vm"), file("web, mail and dns"));
        start((QUORUM + "vm/b").replace("@vm", "@web,, mail and dns"));
        snapshot("s");
        Files.move(file("web, mail and dns"), file("vm"));
        command = List.of(QUORUM + "vm/b");
        assertTrue(refusal().contains("is outdated"));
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
    void honoursTheMarksOfAnEarlierRelease() throws Exception {
        Files.copy(file("vm/a"), file("vm/b"));
        // Without a state there is no note.
        String quorum = QUORUM + "vm/b,state=off";
        start(quorum);
        snapshot("vm/s");
        markAsEarlierRelease();
        assertSurvivesRestart();
        Files.move(file("vm"), file("new"));
        command = List.of(quorum.replace("@vm", "@new"));

        assertTrue(records().forget(ImagePlace.of(refusal().replaceFirst(".* forget '?([^']*)'?", "$1"))));

        restart();
        assertEquals(0, read("e", 0));
    }

    @Test
    void refusesAQuorumThatAReopenHasLeft() throws Exception {
        Files.copy(file("vm/a"), file("vm/b"));
        String quorum = QUORUM.replace("=disk", "=below") + "vm/b";
        String raw = "raw,node-name=disk,file=below";
        start(quorum, raw);
        addFile("c", SIZE);
        run("blockdev-reopen", "{'options': [{'driver': 'raw', 'node-name': 'disk', 'file': 'c'}]}");
        command = List.of(quorum.replace("@vm", "@vm/."), raw);
        assertTrue(refusal().contains("to " + file("c")), this::refusal);
    }

    @Test
    void deletesTheNoteOfASwitchThatCannotBeRecorded() throws Exception {
        startQuorum();
        Files.createFile(file("state"));
        assertThrows(IOException.class, () -> snapshot("vm/s"));
        Files.delete(file("state"));
        assertSurvivesRestart();
    }

    @Test
    void needsAttentionUntilASnapshotIsMerged() throws Exception {
        startQuorum();
        snapshot("vm/s");
        assertFalse(isHealthy());
        restart();
        assertFalse(isHealthy());
        assertEquals("", runJob("block-commit", "'device': 'e'", true));
        assertTrue(isHealthy());
    }

    @Test
    void staysHealthyAsATemplate() throws Exception {
        Files.copy(file("vm/a"), file("vm/b"));
        addFile("clone", 0);
        run(
                "blockdev-create",
                "{'job-id': 'j', 'options': {'driver': 'qcow2', 'file': 'clone', 'size': %d}}".formatted(SIZE));
        assertEquals("", dismiss());

        start(
                QUORUM.replace("=disk", "=template") + "vm/b,read-only=on",
                "qcow2,node-name=disk,file.driver=file,file.filename=@clone,backing=template");

        assertTrue(isHealthy());
    }

    @Test
    void staysHealthyBelowAnOverlayThatIsAQuorum() throws Exception {
        String quorum = startQuorum();
        for (String child : List.of("x", "y")) {
            Files.createFile(file(child));
        }
        add(
                "mirror",
                "quorum",
                "'vote-threshold': 1, 'children': [{'driver': 'file', 'filename': '@x'}, {'driver': 'file', 'filename': '@y'}]");
        run(
                "blockdev-create",
                "{'job-id': 'j', 'options': {'driver': 'qcow2', 'file': 'mirror', 'size': %d}}".formatted(SIZE));
        assertEquals("", dismiss());
        add("top", "qcow2", "'file': 'mirror', 'backing': null");
        run("blockdev-snapshot", "{'node': 'disk', 'overlay': 'top'}");
        assertTrue(isHealthy());
        command = List.of(quorum.replace("@vm", "@vm/."));
        assertTrue(refusal().contains("is outdated"));
    }

    private boolean isHealthy() throws Exception {
        boolean isHealthy =
                !run("quorum-status", "{}").findValuesAsString("healthy").contains("false");
        assertEquals(
                isHealthy,
                !run("query-disk-health", "{}").findValuesAsString("healthy").contains("false"));
        return isHealthy;
    }

    /// Release 0.2.0-beta8 has copied the quorum's record to its children.
    private void markAsEarlierRelease() throws IOException {
        try (Stream<Path> files = Files.list(file("state"))) {
            Path record = files.filter(it -> it.toString().endsWith(".json"))
                    .findFirst()
                    .orElseThrow();
            for (String child : List.of("vm/a", "vm/b")) {
                Path mark = Files.createFile(file(child + ".quorum.switched"));
                ObjectNode json = ((ObjectNode) Json.parse(Files.readString(record))).without("crc32c");
                json.put("file", ImageIdentity.of(mark))
                        .withObject("image")
                        .put("identity", ImageIdentity.of(file(child)));
                json.put("crc32c", Integer.toUnsignedLong(Digests.crc32c(UTF_8.encode(json.toString()))));
                Files.writeString(mark, json.toString());
            }
        }
    }

    private Options tree(String node) {
        return KeyValues.parse(node.replace("@", directory + "/"), "driver");
    }

    private String startQuorum() throws Exception {
        Files.copy(file("vm/a"), file("vm/b"));
        start(QUORUM + "vm/b");
        return command.getFirst();
    }

    private String replaceChild(String child, String target) throws Exception {
        run(
                "quorum-replace",
                "{'job-id': 'j', 'node-name': 'disk', 'child': '@%s', 'target': '@%s'}".formatted(child, target));
        return dismiss();
    }
}
