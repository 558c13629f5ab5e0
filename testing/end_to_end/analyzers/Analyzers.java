import java.io.IOException;
import java.util.ArrayList;
import java.util.List;
import org.apache.lucene.analysis.Analyzer;
import org.apache.lucene.analysis.TokenStream;
import org.apache.lucene.analysis.custom.CustomAnalyzer;
import org.apache.lucene.analysis.tokenattributes.CharTermAttribute;
import org.apache.lucene.analysis.tokenattributes.OffsetAttribute;
import org.apache.lucene.analysis.tokenattributes.PositionIncrementAttribute;

/** Runs Lucene's analyzers. */
final class Analyzers {
    /** The analyzer's name, Lucene's package and, if it differs, the locale. */
    private static final String LANGUAGES = """
        arabic:ar armenian:hy basque:eu bengali:bn brazilian:br:pt_BR bulgarian:bg catalan:ca cjk:cjk:zh_CN,ja,ko czech:cz:cs
        danish:da dutch:nl english:en:en_GB finnish:fi french:fr galician:gl german:de greek:el hindi:hi hungarian:hu
        indonesian:id irish:ga italian:it latvian:lv lithuanian:lt norwegian:no:nb persian:fa portuguese:pt romanian:ro
        russian:ru sorani:ckb spanish:es swedish:sv thai:th turkish:tr""";

    record Language(String name, Analyzer analyzer, String locales) {}

    /** Offsets count UTF-16 code units. */
    record Token(String term, int position, int start, int end) {}

    static List<Language> languages() throws ReflectiveOperationException {
        var languages = new ArrayList<Language>();
        for (String entry : LANGUAGES.split("\\s+")) {
            String[] parts = entry.split(":");
            String name = parts[0].equals("cjk") ? "CJK" : capitalize(parts[0]);
            var type = Class.forName("org.apache.lucene.analysis." + parts[1] + "." + name + "Analyzer");
            languages.add(new Language(parts[0], (Analyzer) type.getConstructor().newInstance(), parts[parts.length - 1]));
        }
        return languages;
    }

    static String capitalize(String name) {
        return Character.toUpperCase(name.charAt(0)) + name.substring(1);
    }

    static CustomAnalyzer.Builder chain(String tokenizer, String... options) throws IOException {
        return CustomAnalyzer.builder().withTokenizer(tokenizer, options);
    }

    static List<Token> tokens(Analyzer analyzer, String text) throws IOException {
        var tokens = new ArrayList<Token>();
        try (TokenStream stream = analyzer.tokenStream("", text)) {
            var term = stream.addAttribute(CharTermAttribute.class);
            var increment = stream.addAttribute(PositionIncrementAttribute.class);
            var offsets = stream.addAttribute(OffsetAttribute.class);
            stream.reset();
            int position = -1;
            while (stream.incrementToken()) {
                position += increment.getPositionIncrement();
                tokens.add(new Token(term.toString(), position, offsets.startOffset(), offsets.endOffset()));
            }
            stream.end();
        }
        return tokens;
    }
}
