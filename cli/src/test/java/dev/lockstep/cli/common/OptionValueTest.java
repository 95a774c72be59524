package dev.lockstep.cli.common;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.util.Map;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;

class OptionValueTest {
    private static final Map<String, String> ENVIRONMENT = Map.of("HOME", "/home/a$1", "VM", "vm1");

    @ParameterizedTest
    @CsvSource(delimiter = '|', quoteCharacter = '^', textBlock = """
        ~/buffers ; on the SSD  | /home/a$1/buffers
        vda=~/one disk.raw # c  | vda=/home/a$1/one disk.raw
        unix:$HOME/${VM}.sock   | unix:/home/a$1/vm1.sock
        "/srv/a b" # c          | /srv/a b
        '/srv/$VM; #1'          | /srv/$VM; #1
        "/srv/$VM";             | /srv/vm1
        /dev/sdb;               | /dev/sdb
        /srv/Bob’s #            | /srv/Bob’s
        /srv/a#1~               | /srv/a#1~
        etcd://a:1,b:2          | etcd://a:1,b:2
        """)
    void quotes_and_comments_are_removed_and_variables_expanded(String text, String value) {
        assertEquals(value, OptionValue.parse(text, ENVIRONMENT));
    }

    @ParameterizedTest
    @ValueSource(
            strings = {
                "$UNSET/b",
                "$(pwd)/b",
                "`pwd`",
                "${VM:-x}",
                "~bob",
                "\"open",
                "“a b”",
                "‘a’",
                "a // c",
                "vda=\"a b\"",
                "'a' b",
                "a;b",
                "a,",
                "a \\",
                "> a",
                "vm1 --format raw"
            })
    void ambiguous_values_are_rejected(String text) {
        assertThrows(IllegalArgumentException.class, () -> OptionValue.parse(text, ENVIRONMENT));
    }

    @ParameterizedTest
    @CsvSource(delimiter = '|', quoteCharacter = '^', textBlock = """
        ssh $PDU off ; sleep 1  # c | ssh $PDU off ; sleep 1
        ssh pdu 'off #3'            | ssh pdu 'off #3'
        "/opt/my fence" ; true      | "/opt/my fence" ; true
        "~/fence b"                 | ~/fence b
        """)
    void commands_are_left_to_the_shell(String text, String command) {
        assertEquals(command, OptionValue.parseCommand(text));
    }

    @ParameterizedTest
    @ValueSource(strings = {"ssh pdu “off”", "ssh pdu 'off", "ssh pdu \\"})
    void commands_that_would_fail_at_failover_are_rejected_at_start(String text) {
        assertThrows(IllegalArgumentException.class, () -> OptionValue.parseCommand(text));
    }
}
