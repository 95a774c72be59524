package dev.lockstep.block.open;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;

class NumbersTest {
    @ParameterizedTest
    @CsvSource(
            ignoreLeadingAndTrailingWhitespace = false,
            value = {
                "0,0",
                "1234,1234",
                "010,10",
                "0x200,512",
                "0X1e,30",
                "0x10b,267",
                "512b,512",
                "8k,8192",
                "8K,8192",
                "1.5G,1610612736",
                "1.k,1024",
                ".5M,524288",
                "0.1k,102",
                "1.0,1",
                "1t,1099511627776",
                "7E,8070450532247928832",
                "+1M,1048576",
                " \t1M,1048576",
                "9223372036854775807,9223372036854775807"
            })
    void sizes_accept_a_unit_a_fraction_or_hexadecimal_digits(String text, long bytes) {
        assertEquals(bytes, Numbers.bytes(text));
    }

    @ParameterizedTest
    @ValueSource(
            strings = {
                "",
                " ",
                "-1",
                "1.5",
                "1.5b",
                "1MB",
                "1MiB",
                "1M ",
                "1 M",
                "1e3",
                "0x",
                "0x10k",
                "0x1.8k",
                "k",
                ".k",
                "+-1",
                "1_000",
                "1,5M",
                "\u0663",
                "8E",
                "9223372036854775808",
                "7.9999999999999999999E"
            })
    void an_invalid_size_is_named_in_the_error(String text) {
        var refused = assertThrows(IllegalArgumentException.class, () -> Numbers.bytes(text));
        assertTrue(refused.toString().contains("'" + text + "'"), refused::toString);
    }

    @Test
    void other_numbers_are_decimal_octal_or_hexadecimal_and_in_a_range() {
        assertEquals(16, Numbers.whole("0x10", 0, 16));
        assertEquals(8, Numbers.whole(" 010", 0, 16));
        assertEquals(7, Numbers.whole("+7", 0, 16));
        assertEquals(-7, Numbers.whole("-7", -8, 16));
        for (String wrong : new String[] {"", "17", "-1", "08", "#8", "1k", "1.0", "7 "}) {
            assertThrows(IllegalArgumentException.class, () -> Numbers.whole(wrong, 0, 16), wrong);
        }
    }
}
