package dev.lockstep.repagent.hub.storage;

import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.repagent.hub.storage.RetentionPolicy.Decision;
import dev.lockstep.repagent.hub.storage.RetentionPolicy.Drive;
import dev.lockstep.repagent.hub.storage.RetentionPolicy.Usage;
import java.time.Duration;
import java.util.List;
import java.util.TreeMap;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

/// A machine is written as `name:journal:deletable:recent`, in bytes.
class RetentionPolicyTest {
    private static List<Usage> machines(String text) {
        return Stream.of(text.split(" +", -1))
                .map(each -> each.split(":", -1))
                .map(parts -> new Usage(
                        parts[0],
                        Long.parseLong(parts[1]),
                        Long.parseLong(parts[2]),
                        Long.parseLong(parts[3]),
                        !parts[3].equals("0")))
                .toList();
    }

    @ParameterizedTest(name = "{0}")
    @CsvSource(delimiter = '|', textBlock = """
            at the limit                   | a:90:90:1 b:10:10:1           | {}
            the largest pays               | a:120:120:0 b:10:10:1         | {a=30}
            two share what a third leaves  | a:70:70:1 b:50:50:0 c:20:20:1 | {a=30, b=10}
            a pin costs a small one none   | a:120:0:1 b:10:10:1           | {}
            a pin costs an idle one none   | a:120:0:1 b:60:60:0           | {}
            a pin lifts no other's limit   | a:120:0:1 b:60:60:1           | {b=10}
            only what precedes the pin     | a:150:20:1                    | {a=20}
            """)
    void the_journals_share_a_limit_of_100(String title, String machines, String losses) {
        RetentionPolicy policy = new RetentionPolicy(Duration.ofDays(1), 100);
        assertEquals(losses, new TreeMap<>(policy.meetLimit(machines(machines))).toString(), title);
    }

    @ParameterizedTest(name = "{0}")
    @CsvSource(delimiter = '|', textBlock = """
            the largest journal pays        | a:200:200:0 b:900:900:0    | 90 | false | b
            a heavy writer pays             | a:200:200:1000 b:900:900:0 | 90 | false | a
            a clone pays for itself         | a:200:200:0 b:900:900:0    | 90 | true  | a
            a first sync uses the reserve   | a:0:0:0 b:900:900:0        | 60 | true  | go
            but only half of it             | a:0:0:0 b:900:900:0        | 59 | true  | wait
            a pinned journal waits          | a:900:0:0 b:200:200:0      | 59 | false | wait
            while the others continue       | a:200:200:0 b:900:0:0      | 35 | false | go
            and pay in the last quarter     | a:200:200:0 b:900:0:0      | 34 | false | a
            too little history is kept      | a:99:99:0 b:50:50:0        | 0  | false | wait
            none pays for a larger journal  | a:900:900:0 b:200:200:1000 | 34 | false | a
            a single machine has no reserve | a:99:99:0                  | 20 | false | go
            """)
    void machine_a_writes_10_bytes_into_a_reserve_of_100(
            String title, String machines, long free, boolean isOwn, String expected) {
        List<Usage> all = machines(machines);
        Decision decision = RetentionPolicy.admit(all, all.getFirst(), 10, isOwn, new Drive(free, 5000));
        assertEquals(
                expected, decision.payer() != null ? decision.payer() : decision.isAdmitted() ? "go" : "wait", title);
    }

    @Test
    void a_large_write_costs_only_the_space_that_is_missing() {
        List<Usage> all = machines("a:500:500:0 b:0:0:0");
        assertEquals(
                new Decision("a", 300, true),
                RetentionPolicy.admit(all, all.getFirst(), 1000, false, new Drive(800, 5000)));
    }
}
