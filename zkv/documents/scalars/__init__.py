"""Helpers for calculating with BSON values, which updates and expressions share.

`numbers` and `sums` do arithmetic with MongoDB's types. `dates` and `time_zones` convert times, and `date_text`,
`date_spellings` and `written_dates` format and parse them. `sizes` and `nesting_depth` measure values for the limits,
and `types` names them in error messages. `empty_timestamps` fills `Timestamp(0, 0)`, also for inserts.
`decimal_trigonometry` computes sines and the like with 34 digits. The modules can be read in any order.
"""
