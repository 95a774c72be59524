package dev.lockstep.cli.common;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.colo.machine.Member;
import java.util.List;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

class MemberArgumentTest {
    @ParameterizedTest
    @CsvSource(delimiter = '|', textBlock = """
            alpha                     | alpha | alpha:10820    | alpha:10821
            a = 10.0.0.1:7000         | a     | 10.0.0.1:7000  | 10.0.0.1:7001
            alpha:10809,alpha:4444    | alpha | alpha:10809    | alpha:4444
            fd00::1                   | fd00::1 | [fd00::1]:10820 | [fd00::1]:10821
            a=[fd00::1]               | a     | [fd00::1]:10820 | [fd00::1]:10821
            a=[fd00::1]:5             | a     | [fd00::1]:5    | [fd00::1]:6
            a=unix:/a.repl,unix:/a.mon | a    | unix:/a.repl   | unix:/a.mon
            """)
    void a_member_is_parsed_and_formatted(String text, String name, String listen, String monitor) {
        Member member = MemberArgument.parse(text, MemberArgument.DEFAULT_PORT);
        assertEquals(new Member(name, listen, monitor), member);
        assertEquals(member, MemberArgument.parse(MemberArgument.format(member), 1));
    }

    @ParameterizedTest
    @CsvSource(delimiter = '|', textBlock = """
            alpha,bravo      | give each member separately
            a:1,b:1          | give each member separately
            a,b,c            | write one member
            alpha bravo      | not a valid
            alpha:65535      | port 65536
            alpha:0          | the host and the port
            0.0.0.0          | the host and the port
            unix:/a.repl     | NAME=unix:PATH,unix:MONITOR
            =alpha           | not a valid member name
            a;a              | two members are named 'a'
            a=h:7000;b=h:7001 | h:7001 is used twice
            """)
    void a_mistake_is_named(String texts, String message) {
        Exception e = assertThrows(
                IllegalArgumentException.class, () -> MemberArgument.parseAll(List.of(texts.split(";", -1))));
        assertTrue(String.valueOf(e.getMessage()).contains(message), e::getMessage);
    }
}
