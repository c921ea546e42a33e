// Type declarations for "moot-client/ai/document".

import type {
  Alarm, Answer, Defaulted, Document, Message, Policy, Principal, RecordType, RefusalClass, TableType, Type, Value, Wire,
} from "../document/document.js";

type Str = Type<string>;
type Int = Type<number>;
type Strings = Defaulted<string[]>;
type ChatDecision = RecordType<{ id: Str; approved: Type<boolean>; reason: Str; by: Type<Principal, string> }>;
type ChatMessage = RecordType<{
  id: Str;
  previous: Str;
  role: Type<"user" | "assistant">;
  author: Type<Principal, string>;
  content: Str;
  status: Type<"streaming" | "done" | "stopped" | "failed">;
  error: Str;
  decisions: Defaulted<Value<ChatDecision>[], Wire<ChatDecision>[]>;
}>;
type ChatReply = { id: string; attempt: number };

/** The fields of a chat, to spread into a document's `state`. Override `assistant` to change the workers' principal. */
export declare const chatState: {
  assistant: Defaulted<Principal, string>;
  messages: TableType<Value<ChatMessage>, string, Record<string, Wire<ChatMessage>>>;
  reply: Defaulted<string>;
  reply_attempt: Defaulted<number>;
  reply_chunks: Strings;
  approvals: Strings;
};

/** Returns the entries for a document's `visible`. The policy must admit the assistant. */
export declare function chatVisible<P>(policy: P): Record<"messages" | "reply" | "reply_attempt" | "reply_chunks" | "approvals", P>;

/**
 * Declares the handlers and refusals of a chat. The document's file must export each of them under its name.
 * @param options `mayChat` decides who may chat. `bytesMax` limits the size of the conversation, to 2 MiB by default.
 * `toolsSafeToRepeat` names the tools whose calls do not cause `ToolHasRun`.
 */
export declare function chatHandlers<S extends typeof chatState>(
  chat: Document<S, any, any>,
  options: { mayChat: Policy<NoInfer<S>>; bytesMax?: number; toolsSafeToRepeat?: readonly string[] },
): {
  say: Message<{ id: Str; text: Str }, ChatReply>;
  regenerate: Message<{ after: Str }, ChatReply>;
  decide: Message<{ approval: Str; approved: Type<boolean>; reason: Defaulted<string>; attempt: Defaulted<number> }, ChatReply | null>;
  stop_reply: Message<{ id: Defaulted<string> }, never>;
  claim_reply: Message<{}, number>;
  append_reply: Message<{ attempt: Int; chunks: Str }, boolean>;
  finish_reply: Message<{ attempt: Int; compacted: Str; approvals: Strings }, boolean>;
  fail_reply: Message<{ attempt: Int; error: Str }, never>;
  check_lease: Alarm<{}>;
  worker_returned: Answer<boolean>;
} & Record<"ReplyInProgress" | "ConversationFull" | "InvalidMessage" | "NotAuthor" | "ToolHasRun" | "UnknownApproval", RefusalClass<{}>>;
