package dev.lockstep.block.open;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.nio.file.Path;
import java.util.List;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

class ChildDefinitionTest {
    @Test
    void the_options_of_one_start_are_not_stored() {
        Options kept = Options.EMPTY.with("driver", "qcow2").with("file.filename", "a=b,\n.qcow2");
        Options given = kept.with("node-name", "n")
                .with("cache.no-flush", "on")
                .with("file.read-only", new Option.Bool(false))
                .with("l2-cache-size", new Option.Whole(4096))
                .with("backing", new Option.Nothing());

        assertEquals(
                kept.with("l2-cache-size", "4096").with("backing", ""),
                ChildDefinition.parse(ChildDefinition.format("/a", given)).options());
    }

    @ParameterizedTest
    @CsvSource({"x-tls-key,00", "backing.url,http://user:word@host/a", "file.filename,rbd:pool/a:key=word"})
    void a_child_with_a_secret_has_no_definition(String key, String value) {
        assertEquals("", ChildDefinition.format("/a", Options.EMPTY.with(key, value)));
    }

    @Test
    void a_long_definition_is_not_stored() {
        assertEquals("", ChildDefinition.format("/a", Options.EMPTY.with("export", "x".repeat(4096))));
    }

    @ParameterizedTest
    @CsvSource(delimiter = '|', textBlock = """
            file    | filename    | d.raw | /old dir/d.raw
            file    | filename    | /d    | /d
            nbd     | server.path | s     | /old dir/s
            nbd     | export      | disk  | disk
            gluster | path        | d.raw | d.raw
            nbd     | uri | nbds+unix:///?socket=/s&tls-certificates=pki | nbds+unix:///?socket=/s&tls-certificates=%2Fold%20dir%2Fpki
            """)
    void local_paths_refer_to_the_directory_of_the_replacement(String driver, String key, String given, String found) {
        var stored = new ChildDefinition(
                Path.of("/old dir"), "", List.of("driver=raw", "file.driver=" + driver, "file." + key + "=" + given));

        assertEquals(new Option.Text(found), stored.options().find("file." + key));
    }

    @ParameterizedTest
    @CsvSource({
        "a.raw,true,true",
        "/dev/fd/3,true,false",
        "/dev/fdset/1,true,false",
        "nbd://host:10809/,false,true",
        "rbd:pool/a,false,true",
        "nbd+unix:///?socket=/dev/fd/3,false,false",
        "memory,false,false"
    })
    void only_storage_with_an_address_has_a_lasting_name(String name, boolean isLocal, boolean isLasting) {
        assertEquals(isLasting, new ChildPlace(name, isLocal).isLasting());
    }
}
