package dev.lockstep.control;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.open.Inherited;
import dev.lockstep.image.KeyValues;
import dev.lockstep.image.NewFile;
import dev.lockstep.image.NewImage;
import dev.lockstep.image.UserObjects;
import java.io.IOException;
import java.nio.file.Files;
import java.util.List;
import org.junit.jupiter.api.Test;

/// The daemon writes a base only if no other overlay depends on it.
class BaseRuleTest extends SwitchFixture {
    @Test
    void exportsABaseForWritingOnlyBelowItsOverlay() throws Exception {
        createOverlay("other");
        command = List.of(RAW);
        assertTrue(refusal().contains("vm/other"));

        start(RAW, "qcow2,node-name=fleece,backing=disk,file.driver=file,file.filename=@vm/other");
    }

    @Test
    void restartsAlthoughAnOverlayWasCreatedOnTheRunningDisk() throws Exception {
        start(RAW);
        createOverlay("fleece");
        assertSurvivesRestart();
    }

    @Test
    void commitsOnlyTheLastOverlay() throws Exception {
        start(RAW);
        snapshot("vm/top");
        createOverlay("other");
        String message = assertThrows(IOException.class, () -> run("block-commit", "{'device': 'e', 'job-id': 'j'}"))
                .getMessage();
        assertTrue(String.valueOf(message).contains("vm/other"), message);

        Files.delete(file("vm/other"));

        assertEquals("", runJob("block-commit", "'device': 'e'", true));
        assertSurvivesRestart();
    }

    @Test
    void protectsTheBaseAgainAfterAFailedSwitch() throws Exception {
        createOverlay("top");
        start("qcow2,node-name=disk,file.driver=file,file.filename=@vm/top");
        Files.createFile(file("state"));
        Files.createDirectories(file("vm/top.switched.new/blocked"));
        String error = runJob("block-commit", "'device': 'e'", true);
        assertTrue(error.contains("cannot record"), error);

        command = List.of(RAW);
        assertTrue(refusal().contains("vm/top"));
    }

    private void createOverlay(String name) throws IOException {
        String path = file("vm/" + name).toString();
        NewImage image = NewImage.of(
                "qcow2",
                KeyValues.parse("backing_file=a,backing_fmt=raw,size=" + SIZE),
                new NewImage.Unchecked(path, UserObjects.NONE));
        NewFile.Undoing _ = NewFile.of(path, Inherited.NOTHING).create(image);
    }
}
