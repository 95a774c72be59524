package dev.lockstep.image;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.open.Option;
import dev.lockstep.block.open.Options;
import java.util.List;
import org.junit.jupiter.api.Test;

/// Tests that every syntax for specifying a disk parses to the same option tree.
class ImageTextTest {
    @Test
    void options_are_keys_with_values_or_flags() {
        Options tree = KeyValues.parse("a=1,b.c=x,,y,b.d=,a=2");
        assertEquals(new Option.Text("2"), tree.find("a"));
        assertEquals(new Option.Text("x,y"), tree.find("b.c"));
        assertEquals(new Option.Text(""), tree.find("b.d"));
        assertEquals(new Option.Text("t"), KeyValues.parse("t,id=x", "type").find("type"));
        assertEquals(KeyValues.parse("a=1,b.c=on,d=off"), KeyValues.parse("a=1,b.c,nod"));
        for (String wrong : List.of("=1", "a.=1", ".a=1", "a=1,a.b=2", "no")) {
            assertThrows(IllegalArgumentException.class, () -> KeyValues.parse(wrong), wrong);
        }
    }

    @Test
    void json_keys_may_be_nested_or_dotted() {
        Options nested = JsonOptions.parse("{'driver':'raw','file':{'driver':'null-co','size':5,'read-only':true}}");
        Options dotted =
                JsonOptions.parse("{'driver':'raw','file.driver':'null-co','file.size':5,'file.read-only':true}");
        assertEquals(nested, dotted);
        assertEquals(new Option.Whole(5), nested.find("file.size"));
        assertEquals(new Option.Bool(true), nested.find("file.read-only"));
        assertEquals(new Option.Nothing(), JsonOptions.parse("{'backing':null}").find("backing"));
        for (String wrong : List.of("", "[]", "{", "{'a':1,'a':2}", "{'a':1,'a.b':2}", "{} {}")) {
            assertThrows(IllegalArgumentException.class, () -> JsonOptions.parse(wrong), wrong);
        }
    }

    @Test
    void options_of_a_child_are_added_to_those_of_its_file_name() {
        Options expected = tree("driver=blkdebug,config=,image.driver=null-co,image.read-zeroes=on");
        assertEquals(
                expected, ImageText.parseOptions("driver=blkdebug,filename=blkdebug::null-co://,image.read-zeroes=on"));
        assertEquals(
                expected,
                ImageText.parseOptions("driver=raw,file.filename=blkdebug::null-co://,file.image.read-zeroes=on")
                        .find("file"));
    }

    @Test
    void a_file_name_determines_the_protocol() {
        assertEquals(tree("file.driver=file,file.filename=a b"), ImageText.parse("a b"));
        assertEquals(tree("file.driver=file,file.filename=x:y"), ImageText.parse("file:x:y"));
        assertEquals(tree("file.driver=file,file.filename=./x:y"), ImageText.parse("./x:y"));
        assertEquals(tree("file.driver=null-co"), ImageText.parse("null-co://"));
        assertEquals(
                tree("file.driver=nbd,file.server.type=unix,file.server.path=/s,file.export=e"),
                ImageText.parse("nbd+unix:///e?socket=/s"));
        assertEquals(
                tree("file.driver=nbd,file.server.type=inet,file.server.host=h,file.server.port=10809,file.export="),
                ImageText.parse("nbd://h"));
        assertEquals(
                tree("file.driver=nbd,file.server.type=unix,file.server.path=s,file.export=e:1"),
                ImageText.parse("nbd:unix:s:exportname=e:1"));
        assertEquals(
                tree("file.driver=nbd,file.server.type=inet,file.server.host=::1,file.server.port=5,file.export="),
                ImageText.parse("nbd:[::1]:5"));
        assertEquals(
                Options.EMPTY.with(
                        "file",
                        Options.EMPTY
                                .with("driver", "quorum")
                                .with("vote-threshold", "1")
                                .with(
                                        "children",
                                        new Option.Items(List.of(
                                                tree("driver=file,filename=a"), tree("driver=file,filename=b"))))),
                ImageText.parse("quorum:1/2:a:b"));
        for (String wrong : List.of(
                "",
                "file:",
                "foo:bar",
                "nbd:h",
                "nbd:unix:",
                "nbd+unix:///",
                "quorum:1",
                "quorum:1/3:a:b",
                "json:[]")) {
            IllegalArgumentException refused =
                    assertThrows(IllegalArgumentException.class, () -> ImageText.parse(wrong), wrong);
            assertTrue(!refused.toString().isEmpty(), wrong);
        }
    }

    @Test
    void a_file_name_within_options_determines_the_protocol() {
        assertEquals(
                tree("driver=raw,file.driver=null-co,file.size=1M"),
                ImageText.parseOptions("driver=raw,file.filename=null-co://,file.size=1M"));
        assertEquals(tree("file.driver=file,file.filename=x"), ImageText.parseOptions("filename=x"));
        assertEquals(
                ImageText.parseOptions("driver=raw,file.filename=x"),
                ImageText.parse("json:{\"driver\":\"raw\",\"file\":{\"filename\":\"x\"}}"));
    }

    private static Options tree(String keyValues) {
        return KeyValues.parse(keyValues);
    }
}
