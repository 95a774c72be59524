package dev.lockstep.image.switches;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;

import dev.lockstep.block.open.Options;
import dev.lockstep.image.KeyValues;
import dev.lockstep.image.switches.SwitchRecord.Current;
import dev.lockstep.image.switches.SwitchRecord.Start;
import dev.lockstep.image.switches.SwitchRecord.Verdict;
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
            # current | its layers | identity of /a | of the current | server | read-only | verdict
            /b    | 'raw '          | A  | B  | same  | false | FOLLOW
            /b    | 'raw '          | '' | B  | same  | false | FOLLOW
            /b    | 'raw '          | A  | B  | other | true  | FOLLOW
            /b    | 'raw '          | A  | '' | same  | false | UNREACHABLE
            /b    | 'raw '          | A  | X  | same  | false | UNREACHABLE
            /b    | 'raw '          | X  | B  | same  | false | AMBIGUOUS
            /b    | 'raw '          | X  | B  | other | false | AS_NAMED
            /b    | 'raw '          | X  | '' | same  | false | AS_NAMED
            /b    | 'raw '          | B  | '' | same  | false | AS_NAMED
            /b    | 'qcow2 '        | B  | '' | same  | false | UNREACHABLE
            /b    | 'qcow2 ,raw /a' | A  | B  | other | true  | SNAPSHOT
            /b    | 'qcow2 ,raw /a' | A  | B  | other | false | FOLLOW
            /b    | 'qcow2 ,raw /a' | A  | B  | same  | true  | FOLLOW
            /a    | 'raw '          | B  | B  | same  | false | AS_NAMED
            /a    | 'qcow2 '        | B  | B  | same  | false | FOLLOW
            /a    | 'qcow2 '        | X  | X  | same  | false | AS_NAMED
            nbd h | 'raw '          | A  | B  | same  | false | FOLLOW
            nbd h | 'raw '          | A  | B  | other | false | UNREACHABLE
            """)
    void decides(
            String name, String layers, String named, String found, String server, boolean readOnly, Verdict verdict) {
        SwitchRecord record = record(name, layers);
        assertEquals(
                verdict,
                record.decide(
                        record.current(),
                        new ImagePlace("/a", "/a", named),
                        found,
                        new Start(server, START.layers()),
                        readOnly));
    }

    @ParameterizedTest
    @CsvSource({"same, FOLLOW", "other, UNREACHABLE"})
    void followsFromAnAddressOnlyForTheSameServer(String server, Verdict verdict) {
        ImagePlace address = ImagePlace.of("nbd h");
        Current current = record("/b", "raw ").current();
        assertEquals(
                verdict,
                new SwitchRecord(address, START, false, current, 0)
                        .decide(current, address, "B", new Start(server, START.layers()), false));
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
