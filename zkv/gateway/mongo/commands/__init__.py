"""The handlers of MongoDB commands, with one module for each subject.

A handler is declared with `@command`, gets a `Call`, and returns the reply as a dict. The first line of its docstring
is the command's help. Most handlers only read fields and call the document store. `transactions` and `snapshots` also
wrap other handlers. Begin with `writes` or `reads`.
"""
