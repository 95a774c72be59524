package dev.lockstep.control;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.open.Inherited;
import dev.lockstep.block.open.Options;
import dev.lockstep.image.BaseRule;
import dev.lockstep.image.NewFile;
import dev.lockstep.image.NewImage;
import dev.lockstep.image.UserObjects;
import java.util.List;
import org.jspecify.annotations.Nullable;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

/// Tests live commits in chains of other formats than qcow2.
class CommitFormatsTest extends DaemonFixture {
    @ParameterizedTest
    @CsvSource({
        "qcow2, vmdk, subformat=monolithicFlat",
        "qcow2, vhdx, block_size=1M",
        "qcow2, vdi,",
        "qcow2, vpc, force_size=on",
        "qcow2, qcow2, data_file=@data",
        "qed, parallels,",
        "qcow, qcow,",
        "vmdk, vmdk,",
        "vmdk, vmdk, subformat=monolithicFlat",
        "vmdk, vmdk, subformat=twoGbMaxExtentSparse"
    })
    void a_cancelled_commit_leaves_a_chain_that_opens_and_can_be_committed(
            String top, String base, @Nullable String options) throws Exception {
        createImage("base", base, options);
        createImage("top", top, "backing_file=base,backing_fmt=" + base);
        serve("top", top);
        write("e", 0, 7);
        run("block-commit", "{'job-id': 'j', 'device': 'e', 'auto-dismiss': false}");
        awaitStatus("ready");
        run("job-cancel", "{'id': 'j'}");
        String _ = dismiss();

        serve("top", top);
        assertEquals(7, read("e", 0));
        write("e", SIZE / 2, 8);
        assertEquals("", runJob("block-commit", "'device': 'e'", true));

        serve("base", base);
        assertEquals(List.of(7, 8), List.of(read("e", 0), read("e", SIZE / 2)));
    }

    @ParameterizedTest
    @CsvSource({"true", "false"})
    void a_completed_commit_invalidates_the_other_children_of_a_vmdk(boolean active) throws Exception {
        createVmdkChain("qcow2");
        createImage("other", "vmdk", "backing_file=base");
        releaseBase();
        assertEquals("", runJob("block-commit", "'device': 'e'" + (active ? "" : ", 'top': '@middle'"), active));
        serve(active ? "base" : "top", active ? "vmdk" : "qcow2");
        assertEquals(7, read("e", 0));
        assertRejected(
                "has been modified",
                "blockdev-add",
                "{'driver': 'vmdk', 'node-name': 'o', 'read-only': true, 'force-share': true, 'file': {'driver': 'file', 'filename': '@other'}}");
    }

    @Test
    void a_commit_below_an_overlay_that_cannot_record_the_base_is_rejected_before_it_writes() throws Exception {
        createVmdkChain("vmdk");
        assertRejected("cannot record", "block-commit", "{'job-id': 'j', 'device': 'e', 'top': '@middle'}");
        assertTrue(run("query-jobs", "{}").isEmpty());
    }

    @Test
    void a_commit_makes_the_data_file_node_of_its_base_writable() throws Exception {
        createImage("base", "qcow2", "data_file=@data");
        add("data", "file", "'filename': '@data', 'read-only': true");
        add("base", "qcow2", "'file': {'driver': 'file', 'filename': '@base'}, 'data-file': 'data', 'read-only': true");
        addImage("top", "qcow2", SIZE, "'backing': 'base'");
        export("e", "top");
        write("e", 0, 7);

        assertEquals("", runJob("block-commit", "'device': 'e'", true));

        serve("base", "qcow2");
        assertEquals(7, read("e", 0));
    }

    @ParameterizedTest
    @CsvSource({"monolithicSparse", "monolithicFlat"})
    void a_write_to_the_base_of_a_cancelled_commit_invalidates_its_child(String subformat) throws Exception {
        createImage("base", "vmdk", "subformat=" + subformat);
        createImage("top", "vmdk", "backing_file=base");
        add("base", "vmdk", "'file': {'driver': 'file', 'filename': '@base'}");
        add("top", "vmdk", "'file': {'driver': 'file', 'filename': '@top'}, 'backing': 'base'");
        export("e", "top");
        write("e", 0, 7);
        run("block-commit", "{'job-id': 'j', 'device': 'e', 'auto-dismiss': false}");
        awaitStatus("ready");
        run("job-cancel", "{'id': 'j'}");
        String _ = dismiss();
        daemon.unexport("e");
        run("blockdev-del", "{'node-name': 'top'}");

        releaseBase();
        export("b", "base");
        write("b", 0, 8);

        stopDaemon();
        startDaemon();
        assertRejected(
                "has been modified",
                "blockdev-add",
                "{'driver': 'vmdk', 'node-name': 'o', 'file': {'driver': 'file', 'filename': '@top'}}");
    }

    /// Permits the writes that corrupt the base's overlays, as `img release` does.
    private void releaseBase() throws Exception {
        List<String> _ = BaseRule.release(
                Options.EMPTY.with("filename", directory.resolve("base").toString()), null);
    }

    private void createVmdkChain(String top) throws Exception {
        createImage("base", "vmdk", null);
        createImage("middle", "vmdk", "backing_file=base");
        serve("middle", "vmdk");
        write("e", 0, 7);
        createImage("top", top, "backing_file=middle,backing_fmt=vmdk");
        serve("top", top);
    }

    private void createImage(String name, String format, @Nullable String options) throws Exception {
        String file = directory.resolve(name).toString();
        List<String> given = options == null ? List.of() : List.of(options.replace("@", directory + "/"));
        NewImage image = NewImage.of(
                new NewImage.Request(format, given, SIZE, null, null), new NewImage.Unchecked(file, UserObjects.NONE));
        NewFile.Undoing _ = NewFile.of(file, Inherited.NOTHING).create(image);
    }

    /// Restarts the daemon with an image as the export `e`.
    private void serve(String name, String format) throws Exception {
        stopDaemon();
        startDaemon();
        add("disk", format, "'file': {'driver': 'file', 'filename': '@%s'}".formatted(name));
        export("e", "disk");
    }
}
