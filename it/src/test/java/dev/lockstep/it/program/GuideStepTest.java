package dev.lockstep.it.program;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.util.List;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/// Checks that the tests of the manual notice output that differs from a page's.
class GuideStepTest {
    private static final List<GuideStep> STEPS = GuideStep.of("""
        ```sh
        # On alpha and bravo
        verify
        ```

        ```text
        degraded, 2 of 3
        ...
        512 bytes remain.
        ```

        <!-- exit 2 -->

        ```sh
        silent
        ```
        """);

    @Test
    void a_step_has_its_hosts_and_its_exit_status() {
        assertEquals(
                new GuideStep(
                        List.of("alpha", "bravo"), "verify", false, "degraded, 2 of 3\n...\n512 bytes remain.\n", 2),
                STEPS.getFirst());
    }

    @Test
    void numbers_progress_and_omitted_lines_may_vary() {
        STEPS.getFirst().assertShows("job: mirror running, 5 %\ndegraded, 2 of 3\na\nb\n4 KiB remain.\n", "");
    }

    @ParameterizedTest
    @ValueSource(
            strings = {"", "healthy, 2 of 3\n1 remain.", "degraded, 2 of 3\n", "degraded, 2 of 3\n1 remain.\nmore"})
    void other_output_fails(String printed) {
        assertThrows(AssertionError.class, () -> STEPS.getFirst().assertShows(printed, ""));
    }

    @Test
    void another_count_fails() {
        assertThrows(AssertionError.class, () -> STEPS.getFirst().assertShows("degraded, 1 of 2\n1 remain.", ""));
    }

    @Test
    void a_step_without_output_must_be_silent() {
        STEPS.getLast().assertShows("", "");
        assertThrows(AssertionError.class, () -> STEPS.getLast().assertShows("warning\n", ""));
    }
}
