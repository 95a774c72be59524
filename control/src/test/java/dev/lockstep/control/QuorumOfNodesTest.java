package dev.lockstep.control;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;

import java.nio.file.Files;
import java.util.Arrays;
import java.util.List;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/// Tests a quorum whose children are given by the names of open nodes.
class QuorumOfNodesTest extends DaemonFixture {
    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void another_disk_is_not_written_at_the_first_start(boolean repairs) throws Exception {
        for (String name : List.of("a", "b", "other")) {
            Files.write(directory.resolve(name), filled(name.equals("other") ? 2 : 1));
            addFile(name, SIZE);
        }
        add("q", "quorum", "'vote-threshold': 2, 'children': ['a', 'b', 'other'], 'rewrite-corrupted': " + repairs);
        export("e", "q");

        assertEquals(1, read("e", 0));
        write("e", 0, 3);

        assertEquals(3, read("e", 0));
        assertEquals("offline", run("query-quorum", "{}").at("/2/state").asString());
        assertArrayEquals(filled(2), Files.readAllBytes(directory.resolve("other")));
    }

    private static byte[] filled(int value) {
        byte[] bytes = new byte[SIZE];
        Arrays.fill(bytes, (byte) value);
        return bytes;
    }
}
