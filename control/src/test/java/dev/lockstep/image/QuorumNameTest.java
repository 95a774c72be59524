package dev.lockstep.image;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import dev.lockstep.block.open.Option;
import dev.lockstep.block.open.Options;
import java.io.IOException;
import java.util.List;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

class QuorumNameTest {
    @ParameterizedTest
    @ValueSource(
            strings = {
                "dir/b,1.raw",
                "nbd://host",
                "nbd://host:10810",
                "nbd://[::1]",
                "nbd://[fe80::1%25eth0]:10810/a%3Ab",
                "nbd+unix:///disk?socket=/run/b.sock",
                "nbds://user@host:1/b?tls-psk-file=keys.psk",
                "nbds+unix://?socket=s&tls-certificates=pki"
            })
    void a_child_keeps_its_colons_in_any_position(String child) throws IOException {
        QuorumTree quorum = new QuorumTree(QuorumName.parse("quorum:2/4:%1$s:1.raw:%1$s:%1$s".formatted(child)));

        Options alone = QuorumTree.child(child);
        assertEquals(List.of(alone, QuorumTree.child("1.raw"), alone, alone), quorum.children());
        assertEquals(quorum.options(), QuorumName.parse(QuorumName.format(quorum)));
    }

    @Test
    void options_follow_the_votes() throws IOException {
        Options parsed = QuorumName.parse("quorum:2/3,state=/s/q,resync,repair,io-timeout=3:a:b:c");

        assertEquals(
                KeyValues.parse(
                        "driver=quorum,vote-threshold=2,state=/s/q,resync=on,rewrite-corrupted=on,io-timeout=3"),
                parsed.without("children"));
        assertEquals(parsed, QuorumName.parse(QuorumName.format(new QuorumTree(parsed))));
    }

    @ParameterizedTest
    @ValueSource(strings = {"quorum:1/2,repair:a:b", "quorum:2/2,repair:a:b", "quorum:2/2,read-pattern=quorum:a:b"})
    void the_options_suit_any_threshold(String name) throws IOException {
        assertEquals(name, QuorumName.format(new QuorumTree(QuorumName.parse(name))));
    }

    @Test
    void options_that_the_short_name_cannot_express_are_formatted_as_json() throws IOException {
        Options parsed = QuorumName.parse("quorum:1/1:a");
        for (Options quorum : List.of(
                parsed.with("state", "a:b"),
                parsed.with("blkverify", "on"),
                parsed.with("children", new Option.Items(List.of(QuorumTree.child("./a:b")))))) {
            assertEquals(quorum, ImageText.parse(QuorumName.format(new QuorumTree(quorum))));
        }
    }

    @ParameterizedTest
    @ValueSource(
            strings = {
                "",
                "x/1:a",
                "1/1,:a",
                "1/1,mend:a",
                "1/1,state=:a",
                "1/1,state=a,state=b:c",
                "1/2:a:",
                "1/2:nbd://h:1"
            })
    void an_invalid_name_is_rejected(String rest) {
        assertThrows(IllegalArgumentException.class, () -> QuorumName.parse("quorum:" + rest));
    }
}
