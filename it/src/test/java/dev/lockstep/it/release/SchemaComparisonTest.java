package dev.lockstep.it.release;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.qmp.Json;
import java.io.IOException;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import tools.jackson.databind.JsonNode;

/// Plants each kind of change in a schema.
class SchemaComparisonTest {
    private static final String SCHEMA = """
        [{'name': 'run', 'meta-type': 'command', 'arg-type': 'Run', 'ret-type': 'str'},
         {'name': 'DONE', 'meta-type': 'event', 'arg-type': 'int'},
         {'name': 'Run', 'meta-type': 'object', 'tag': 'modes', 'variants': [{'case': 'fast', 'type': 'Limit'}],
          'members': [{'name': 'modes', 'type': 'Modes'}, {'name': 'id', 'type': 'str', 'default': null},
                      {'name': 'limit', 'type': 'Either'}]},
         {'name': 'Modes', 'meta-type': 'array', 'element-type': 'Mode'},
         {'name': 'Mode', 'meta-type': 'enum', 'values': ['fast'], 'members': [{'name': 'fast'}]},
         {'name': 'Either', 'meta-type': 'alternate', 'members': [{'type': 'str'}, {'type': 'Limit'}]},
         {'name': 'Limit', 'meta-type': 'object', 'members': [{'name': 'rate', 'type': 'int'}]},
         {'name': 'str', 'meta-type': 'builtin', 'json-type': 'string'},
         {'name': 'int', 'meta-type': 'builtin', 'json-type': 'int'}]""";

    @ParameterizedTest
    @CsvSource(delimiter = ';', quoteCharacter = '"', textBlock = """
        'Mode';                        'Other';                                             ""
        ['fast'];                      ['fast', 'safe'];                                    ""
        'type': 'Modes';               'type': 'Modes', 'default': null;                    ""
        {'name': 'id';                 {'name': 'x', 'type': 'int', 'default': null}, {'name': 'id'; ""
        'id', 'type': 'str';           'id', 'type': 'Either';                              ""
        'run';                         'walk';                                              run: removed
        'DONE';                        'ENDED';                                             DONE: removed
        'arg-type': 'int';             'arg-type': 'str';                                   DONE: was int, is string
        'ret-type': 'str';             'ret-type': 'int';                                   run(): was string, is int
        'id';                          'key';                                               run.id: removed
        , 'default': null;             "";                                                  run.id: is now required
        {'name': 'id';                 {'name': 'x', 'type': 'int'}, {'name': 'id';         run.x: is now required
        ['fast'];                      ['safe'];                                            run.modes[]: lacks the value fast
        {'name': 'fast'};              {'name': 'safe'};                                    run.modes[]: lacks the value fast
        'type': 'Either';              'type': 'Limit';                                     run.limit|string: removed
        'tag': 'modes',;               "";                                                  run: lacks the tag modes
        'case': 'fast';                'case': 'safe';                                      run=fast: removed
        'rate', 'type': 'int';         'rate', 'type': 'str';  run.limit|object.rate: was int, is string / run=fast.rate: was int, is string
        """)
    void only_a_change_that_a_client_would_miss_is_a_break(String before, String after, String expected)
            throws IOException {
        assertTrue(SCHEMA.contains(before));
        assertEquals(
                expected,
                String.join(" / ", SchemaComparison.breaks(parse(SCHEMA), parse(SCHEMA.replace(before, after)))));
    }

    private static JsonNode parse(String schema) throws IOException {
        return Json.parse(schema.replace('\'', '"'));
    }
}
