package dev.lockstep.image.switches;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;

import dev.lockstep.block.open.Options;
import dev.lockstep.image.KeyValues;
import dev.lockstep.image.switches.SwitchRecord.Current;
import dev.lockstep.image.switches.SwitchRecord.Start;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.util.List;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;

class SwitchRecordTest {
    private static final ImagePlace OLD = new ImagePlace("/a", "/a", "A");
    private static final Start START = new Start("same", List.of("raw "));

    @ParameterizedTest
    @CsvSource(delimiter = '|', textBlock = """
            # current | its layers | identity of /a | of the current | server | other facts | rule
            /b    | 'raw '          | A  | B  | same  | ''               | OWN_SERVER
            /b    | 'raw '          | '' | B  | same  | ''               | OWN_SERVER
            /b    | 'raw '          | A  | B  | same  | touched          | OWN_SERVER
            /b    | 'qcow2 ,raw /a' | A  | B  | same  | touched reads    | OWN_SERVER
            nbd h | 'raw '          | A  | B  | same  | ''               | OWN_SERVER
            /a    | 'qcow2 '        | B  | B  | same  | ''               | OWN_SERVER
            /b    | 'raw '          | A  | B  | same  | passed           | OWN_SERVER
            /b    | 'raw '          | A  | '' | same  | ''               | CURRENT_LOST
            /b    | 'raw '          | A  | Y  | same  | ''               | CURRENT_LOST
            /b    | 'raw '          | X  | Y  | same  | ''               | CURRENT_LOST
            /b    | 'raw '          | X  | '' | same  | ''               | CURRENT_LOST
            /b    | 'qcow2 '        | B  | '' | same  | ''               | CURRENT_LOST
            /a    | 'qcow2 '        | X  | X  | same  | ''               | CURRENT_LOST
            /b    | 'qcow2 ,raw /a' | X  | Y  | same  | passed           | CURRENT_LOST
            /b    | 'raw '          | X  | B  | same  | ''               | AMBIGUOUS
            /b    | 'raw '          | A  | B  | same  | overwritten      | AMBIGUOUS
            /b    | 'raw '          | A  | '' | same  | overwritten      | CURRENT_LOST
            /b    | 'raw '          | A  | '' | same  | overwritten late | RECREATED
            /b    | 'raw '          | A  | B  | same  | overwritten late | AMBIGUOUS
            /b    | 'raw '          | B  | '' | same  | ''               | NAMES_CURRENT
            /a    | 'raw '          | X  | X  | same  | ''               | NAMES_CURRENT
            /b    | 'raw '          | A  | B  | other | ''               | ABANDONED
            /b    | 'raw '          | A  | B  | ''    | ''               | ABANDONED
            /b    | 'raw '          | '' | B  | other | ''               | ABANDONED
            /b    | 'raw '          | A  | B  | other | touched          | MODIFIED
            /b    | 'raw '          | X  | B  | other | ''               | REPLACED
            /b    | 'raw '          | A  | B  | other | overwritten      | REPLACED
            /b    | 'raw '          | X  | B  | same  | passed           | REPLACED
            /b    | 'raw '          | A  | B  | other | read-only        | NEVER_WRITTEN
            /b    | 'qcow2 ,raw /a' | A  | B  | other | touched          | BACKING_IMAGE
            /b    | 'qcow2 ,raw /a' | A  | B  | same  | passed reads     | BACKING_IMAGE
            /b    | 'qcow2 ,raw /a' | A  | '' | other | touched          | MODIFIED
            """)
    void decides(String name, String layers, String named, String found, String server, String more, SwitchRule rule) {
        SwitchRecord plain = record(name, layers);
        Current now = plain.current();
        now = new Current(1, now.place(), now.options(), now.layers(), more.contains("read-only"));
        Start start = more.contains("passed") ? new Start("same", List.of()) : START;
        long modified = more.contains("late") ? 0 : plain.modified();
        SwitchRecord record = new SwitchRecord(OLD, start, more.contains("overwritten"), now, modified);
        assertEquals(
                rule,
                SwitchRule.decide(new SwitchRule.Facts(
                        record,
                        now,
                        new ImagePlace("/a", "/a", named),
                        more.contains("touched") ? 1 : plain.modified(),
                        found,
                        new Start(server, START.layers()),
                        more.contains("reads"))));
    }

    @Test
    void rejectsEveryTornOrChangedText() throws IOException {
        SwitchRecord record = record("/b", "raw ");
        String text = record.text("F", "/state").strip();
        assertEquals(record, SwitchRecord.of(Json.parse(text)));
        for (int at = 0; at < text.length(); at++) {
            String torn = text.substring(0, at);
            String changed = torn + (char) (text.charAt(at) ^ 1) + text.substring(at + 1);
            assertThrows(IOException.class, () -> SwitchRecord.of(Json.parse(torn)), torn);
            assertThrows(IOException.class, () -> SwitchRecord.of(Json.parse(changed)), changed);
        }
    }

    @ParameterizedTest
    @ValueSource(
            strings = {
                "driver=nbd,host=h,x-tls-key=SECRET",
                "driver=rbd,filename=rbd:p/i:key=SECRET",
                "driver=https,url=https://u:SECRET@h/i?t=SECRET,cookie=SECRET"
            })
    void storesNoSecret(String text) {
        Options tree = Options.EMPTY.with("file", KeyValues.parse(text));
        String stored = ImagePlace.locate(tree) + ImagePlace.storable(tree, path -> path);
        assertFalse(stored.contains("SECRET"), stored);
    }

    private static SwitchRecord record(String name, String layers) {
        Options options = Options.EMPTY.with("driver", "raw");
        return new SwitchRecord(
                OLD,
                START,
                false,
                new Current(1, new ImagePlace(name, name, "B"), options, List.of(layers.split(",")), false),
                1_700_000_000_000L);
    }
}
