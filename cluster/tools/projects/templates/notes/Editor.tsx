import Collaboration from "@tiptap/extension-collaboration";
import CollaborationCaret from "@tiptap/extension-collaboration-caret";
import { Placeholder } from "@tiptap/extensions";
import { type ChainedCommands, EditorContent, useEditor, useEditorState } from "@tiptap/react";
import StarterKit from "@tiptap/starter-kit";
import type { MootProvider } from "moot-client/yjs";

const FORMATS: { name: string; label: string; toggle: (chain: ChainedCommands) => ChainedCommands }[] = [
  { name: "bold", label: "Bold", toggle: (chain) => chain.toggleBold() },
  { name: "italic", label: "Italic", toggle: (chain) => chain.toggleItalic() },
  { name: "heading", label: "Heading", toggle: (chain) => chain.toggleHeading({ level: 2 }) },
  { name: "bulletList", label: "List", toggle: (chain) => chain.toggleBulletList() },
  { name: "blockquote", label: "Quote", toggle: (chain) => chain.toggleBlockquote() },
];

export function Editor({ provider, user, editable }: { provider: MootProvider; user: { name: string; color: string }; editable: boolean }) {
  const editor = useEditor(
    {
      editable,
      injectCSS: false, // nodes block inline styles, so style.css has Tiptap's rules
      extensions: [
        // Collaboration has its own undo. With trailingNode, every viewer would append a paragraph.
        StarterKit.configure({ undoRedo: false, trailingNode: false }),
        Collaboration.configure({ document: provider.doc }),
        CollaborationCaret.configure({ provider, user }),
        Placeholder.configure({ placeholder: "Start writing…" }),
      ],
    },
    [provider, editable],
  );
  const active = useEditorState({ editor, selector: ({ editor }) => FORMATS.map(({ name }) => editor.isActive(name)) });
  return (
    <>
      {editable && (
        <div role="group" aria-label="Format">
          {FORMATS.map(({ name, label, toggle }, index) => (
            <button key={name} aria-pressed={active[index]} onClick={() => toggle(editor.chain().focus()).run()}>{label}</button>
          ))}
        </div>
      )}
      <EditorContent editor={editor} />
    </>
  );
}
