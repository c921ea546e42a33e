"""The base class and decorators with which authors declare a document, and the rules for their policies and arguments.

document.py           the author API: Document, and the namespaces on, read and field
safe_integers.py      rejects integer arguments that a JavaScript handler cannot represent
newer_values.py       decodes exports and messages from newer code in another space
policies.py           resolves overridden policies, as Python resolves methods
remote_policies.py    the policies that a class takes from other documents
policy_signatures.py  validates the parameters of policies
"""
